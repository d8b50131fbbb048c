# See docs/operators/kubernetes.md.

# The name of the objects, and so of the hosts. The default is the release's name. It cannot change after the install.
fullnameOverride: ""

# Shared with a parent chart, which may also set `enabled` for the `condition` of its dependency.
global:
  # A prefix for image.repository.
  imageRegistry: ""
  imagePullSecrets: []
  storageClass: ""

image:
  # Required: the image of the project's Dockerfile, in your registry.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# 1, or 3 and more. Pod RELEASE-N is broker N. Decommission brokers before you lower it.
replicas: 3
clusterDomain: cluster.local

# Broker settings by their full names, such as `log.retention.hours: 72`. A change restarts the pods.
settings: {}

tls:
  # Required: a Secret with tls.crt, tls.key and ca.crt.
  secretName: ""
  # Whether that Secret also has a revocation list, crl.pem.
  crl: false

auth:
  # Required: a Secret with cluster.secret, admin.password and admin.scram from `highwater secure init`.
  secretName: ""
  # A Secret whose keys are user names and whose values are their passwords.
  usersSecretName: ""

# Shell commands that run as admin after each install and upgrade, so they must be idempotent.
provisioning: ""

# `helm upgrade` alone cannot change these; see "Enlarging volumes" in the guide.
storage:
  size: 20Gi
  # The default is the cluster's default class.
  className: ""
  annotations: {}

# The object store for tiered topics, and for backups unless backupStorage has a URL.
remoteStorage:
  # s3://BUCKET/PREFIX, or file:///DIRECTORY on a shared volume from extraVolumes.
  url: ""
  region: ""
  # The URL of an S3-compatible server outside AWS.
  endpoint: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Without it, brokers use the role of the service account.
  secretName: ""

# The same for backups.
backupStorage:
  url: ""
  region: ""
  endpoint: ""
  secretName: ""
  # A Secret with backup.key, the value of backup.encryption.key.
  encryptionSecretName: ""

# broker.rack of broker 1, 2 and so on. The default is the node's zone, which needs Kubernetes 1.35.
racks: []

# memory.limit follows the memory limit, or else the request. num.threads follows the CPU limit. See docs/operators/sizing.md.
resources:
  requests:
    cpu: 1
    memory: 2Gi

# How long a terminating pod keeps serving while partitions are under-replicated.
replicationWaitSeconds: 300

# Pods mount their volumes but start no broker, for `highwater cluster recover` and `highwater log`.
maintenance: false

# MQTT over WebSocket with TLS, on port 8084 of the Services that have MQTT.
websocket:
  enabled: false

# The Service for clients in Kubernetes.
service:
  annotations: {}

# Listeners for clients outside Kubernetes. The certificate must name their hosts.
external:
  # One Service for each broker. In `host` and `annotations`, {id} stands for the broker id.
  kafka:
    enabled: false
    # With LoadBalancer, each broker has its own host and port 9094. With NodePort, broker N has port nodePortBase + N.
    type: LoadBalancer
    host: ""
    nodePortBase: 30090
    annotations: {}
    loadBalancerSourceRanges: []
  # One Service for all ready brokers, on port 8883.
  mqtt:
    enabled: false
    type: LoadBalancer
    # Only with NodePort.
    nodePort: 30883
    websocketNodePort: 30884
    # Local keeps the clients' addresses, to which limits and ACL hosts apply.
    externalTrafficPolicy: Local
    annotations: {}
    loadBalancerSourceRanges: []

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  # A Secret with `username` and `password`. The chart creates that user with DESCRIBE on the cluster.
  secretName: ""
  interval: 15s
  labels: {}

# It needs no permissions in Kubernetes, and its token is not mounted.
serviceAccount:
  create: true
  # The default is the name of the other objects, or `default` without `create`.
  name: ""
  annotations: {}

# For all objects and pods.
commonLabels: {}
commonAnnotations: {}

# For the brokers' pods, in the format of Kubernetes.
podAnnotations: {}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
initContainers: []
sidecars: []
# The default labelSelector selects the brokers.
topologySpreadConstraints:
  - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
# Its nodeAffinity also applies to Jobs.
affinity: {}
# Adds a rule to `affinity`. Set it to false only for a trial on fewer Kubernetes nodes than brokers.
requireSeparateNodes: true

# For the pods of Jobs.
jobs:
  podAnnotations: {}
  resources:
    requests: {cpu: 100m, memory: 64Mi}

# For the pods of both.
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
