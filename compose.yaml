# Three Highwater brokers for development: `docker compose up --wait`. See docs/operators/install.md.
#
#            from the host                   from other containers
#   Kafka    127.0.0.1:9092, :9093, :9094    highwater-1:19092, highwater-2:19092, highwater-3:19092
#   MQTT     127.0.0.1:1883, :1884, :1885    highwater-1:1883, ...
#   HTTP     127.0.0.1:9640, :9641, :9642    highwater-1:9640, ...
#
# Clients do not log in, so the ports are published on loopback only.

x-broker: &broker
  build: .
  depends_on:
    secret:
      condition: service_completed_successfully
  restart: unless-stopped
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-settings: &settings
  HIGHWATER_CLUSTER_NODES: 1@highwater-1:7001,2@highwater-2:7001,3@highwater-3:7001
  HIGHWATER_CLUSTER_SECRET_FILE: /secret/cluster.secret
  HIGHWATER_INTERNAL_LISTENER: 0.0.0.0:7001
  HIGHWATER_LISTENERS: HOST://0.0.0.0:9092,CONTAINERS://0.0.0.0:19092
  HIGHWATER_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,CONTAINERS:PLAINTEXT
  HIGHWATER_HTTP_ALLOWED_HOSTS: highwater-1,highwater-2,highwater-3
  HIGHWATER_INSECURE: "true"
  # For `docker compose exec highwater-1 highwater topic list`.
  HIGHWATER_BOOTSTRAP: 127.0.0.1:19092

services:
  # Generates the secret with which the brokers authenticate each other, once. The volume is mounted
  # on the image's data directory so that it belongs to the image's user.
  secret:
    build: .
    entrypoint:
      - sh
      - -ec
      - |
        cd /var/lib/highwater
        umask 077
        test -s cluster.secret || head -c 32 /dev/urandom | base64 > cluster.secret
    volumes:
      - secret:/var/lib/highwater

  highwater-1:
    <<: *broker
    environment:
      <<: *settings
      HIGHWATER_NODE_ID: "1"
      HIGHWATER_ADVERTISED_LISTENERS: HOST://127.0.0.1:9092,CONTAINERS://highwater-1:19092
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:1883:1883", "127.0.0.1:9640:9640"]
    volumes: ["data-1:/var/lib/highwater", "secret:/secret:ro"]

  highwater-2:
    <<: *broker
    environment:
      <<: *settings
      HIGHWATER_NODE_ID: "2"
      HIGHWATER_ADVERTISED_LISTENERS: HOST://127.0.0.1:9093,CONTAINERS://highwater-2:19092
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:1884:1883", "127.0.0.1:9641:9640"]
    volumes: ["data-2:/var/lib/highwater", "secret:/secret:ro"]

  highwater-3:
    <<: *broker
    environment:
      <<: *settings
      HIGHWATER_NODE_ID: "3"
      HIGHWATER_ADVERTISED_LISTENERS: HOST://127.0.0.1:9094,CONTAINERS://highwater-3:19092
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:1885:1883", "127.0.0.1:9642:9640"]
    volumes: ["data-3:/var/lib/highwater", "secret:/secret:ro"]

volumes:
  secret:
  data-1:
  data-2:
  data-3:
