# Runs `highwater restore`, which does not read the broker's settings, with the pod's store, credentials and key.
# configmap.yaml sets `store`, `url`, `region` and `endpoint`.
[ -n "$url" ] || { echo "the release has no object store to restore from; set backupStorage.url" >&2; exit 2; }

# Unlike -c options, these variables are neither in the process list nor stored as dynamic settings.
for name in ACCESS_KEY_ID SECRET_ACCESS_KEY; do
  setting=HIGHWATER_${store}_STORAGE_S3_$name
  [ -z "${!setting}" ] || export "AWS_$name=${!setting}"
done
[ -z "$region" ] || export AWS_REGION=$region
[ -z "$endpoint" ] || set -- -c "backup.storage.s3.endpoint=$endpoint" "$@"
[ -z "$HIGHWATER_BACKUP_ENCRYPTION_KEY" ] || set -- --key-file /dev/stdin "$@"

printf %s "$HIGHWATER_BACKUP_ENCRYPTION_KEY" |
  highwater restore "$url" --data-dir /var/lib/highwater/data --node-id "${POD_NAME##*-}" "$@"
