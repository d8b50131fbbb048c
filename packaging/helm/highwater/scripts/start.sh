# Starts the broker whose id is the pod's ordinal.
id=${POD_NAME##*-}
host=$POD_NAME.$PEER_DOMAIN

# Only the first three nodes are listed, so that scaling beyond them restarts no pod.
nodes=$INITIAL_NODES
[ "$id" -le 3 ] || nodes+=,$id@$host:7001

advertised=INTERNAL://$host:9092
if [ -n "${EXTERNAL_HOST:-}" ]; then
  port=9094
  [ -z "${NODE_PORT_BASE:-}" ] || port=$((NODE_PORT_BASE + id))
  advertised+=,EXTERNAL://${EXTERNAL_HOST//'{id}'/$id}:$port
fi

# The root of the volume belongs to root, so the broker could not restrict its mode.
exec highwater start --config /etc/highwater/highwater.toml --data-dir /var/lib/highwater/data \
  --node-id "$id" --cluster "$nodes" --advertised "$advertised"
