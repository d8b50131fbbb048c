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

IFS=, read -ra racks < <(echo "${RACKS:-}")
export HIGHWATER_BROKER_RACK=${HIGHWATER_BROKER_RACK:-${racks[id - 1]:-$ZONE}}
[ -n "$HIGHWATER_BROKER_RACK" ] ||
  echo "broker.rack is not set, because the pod has no zone label; see docs/operators/kubernetes.md#zones" >&2

# The broker reads a memory limit from its cgroup. Without one, it would take half of the node's memory.
[ -z "${MEMORY_REQUEST:-}" ] || export HIGHWATER_MEMORY_LIMIT=${HIGHWATER_MEMORY_LIMIT:-$((MEMORY_REQUEST * 3 / 4))}

# The root of the volume belongs to root, so the broker could not restrict its mode.
exec highwater start --config /etc/highwater/highwater.toml --data-dir /var/lib/highwater/data \
  --node-id "$id" --cluster "$nodes" --advertised "$advertised"
