# Delays SIGTERM while partitions are under-replicated. Kubernetes stops the next pod as soon as the
# previous one is ready, which can be long before that broker is back in every ISR.
#
# The broker drains itself on SIGTERM. `highwater cluster drain` would outlast the restart.
health() {
  timeout 5 bash -c 'exec 3<>/dev/tcp/127.0.0.1/9641 &&
    printf "GET /health HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n" >&3 && cat <&3'
}

# One check is not enough: during a controller election, /health says nothing about partitions.
passed=0
while ((passed < 3 && SECONDS < REPLICATION_WAIT_SECONDS)); do
  case $(health) in
    *'"code":"under_replicated"'* | *'"code":"under_min_isr"'*) passed=0 ;;
    *) passed=$((passed + 1)) ;;
  esac
  sleep 1
done

# Pods that are deleted together all pass the checks before the first one stops.
sleep 2
