# Fails if a broker that the new value of `replicas` would stop is still a member of the cluster.
# `cluster status` also prints the brokers of an unhealthy cluster, for which it exits with 1.
ids=$(highwater cluster status -o json | grep -oE '"id": ?[0-9]+' | cut -d: -f2)
[ -n "$ids" ] || { echo "cannot list the brokers, so none may be removed" >&2; exit 1; }
for id in $ids; do
  if ((id > REPLICAS)); then
    echo "broker $id is still in the cluster; run \`highwater cluster decommission $id\` first" >&2
    exit 1
  fi
done
