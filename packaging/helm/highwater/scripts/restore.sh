# Runs `highwater restore` with the pod's settings, credentials and key. configmap.yaml sets `url`.
[ -n "$url" ] || { echo "the release has no object store to restore from; set backupStorage.url" >&2; exit 2; }

exec highwater restore "$url" --config /etc/highwater/highwater.toml --data-dir /var/lib/highwater/data \
  --node-id "${POD_NAME##*-}" "$@"
