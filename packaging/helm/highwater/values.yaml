# See docs/operators/kubernetes.md. The objects are named after the release.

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

# Kubernetes does not allow these to change after the install.
storage:
  size: 20Gi
  # The default is the cluster's default class.
  className: ""

# See docs/operators/sizing.md.
resources:
  requests:
    cpu: 1
    memory: 2Gi

# How long a terminating pod keeps serving while partitions are under-replicated.
replicationWaitSeconds: 300

# Pods mount their volumes but start no broker, for `highwater cluster recover` and `highwater log`.
maintenance: false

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
  # One Service for all ready brokers, on port 8883.
  mqtt:
    enabled: false
    type: LoadBalancer
    # Only with NodePort.
    nodePort: 30883
    # Local keeps the clients' addresses, to which limits and ACL hosts apply.
    externalTrafficPolicy: Local
    annotations: {}

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  # A Secret with `username` and `password`. The chart creates that user with DESCRIBE on the cluster.
  secretName: ""
  interval: 15s
  labels: {}

# Set it to false only for a trial on fewer Kubernetes nodes than brokers.
requireSeparateNodes: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
