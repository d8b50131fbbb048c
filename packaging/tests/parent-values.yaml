# The values of a chart that has Highwater as a dependency: those that the guide does not install.
global: {imageRegistry: mirror.example, imagePullSecrets: [shared], storageClass: fast, ofAnotherChart: 1}
highwater:
  enabled: true
  fullnameOverride: queue
  image: {repository: highwater, tag: t, pullSecrets: [{name: own}]}
  tls: {secretName: t}
  auth: {secretName: a, usersSecretName: u}
  replicas: 5
  settings: {memory.limit: 1GiB}
  websocket: {enabled: true}
  external:
    kafka: {enabled: true, host: "k-{id}.example", annotations: {of: "k-{id}"}, loadBalancerSourceRanges: [10.1.0.0/16]}
    mqtt: {enabled: true, annotations: {of: mqtt}, loadBalancerSourceRanges: [10.2.0.0/16]}
  serviceMonitor: {enabled: true, secretName: m}
  serviceAccount: {name: account, annotations: {of: account}}
  service: {annotations: {of: service}}
  storage: {annotations: {of: claim}}
  jobs: {podAnnotations: {of: job}, resources: {limits: {memory: 1Gi}}}
  commonLabels: {team: a}
  commonAnnotations: {owner: b}
  podLabels: {network: c}
  podAnnotations: {of: broker}
  nodeSelector: {pool: d}
  tolerations: [{key: e, operator: Exists}]
  priorityClassName: high
  securityContext: {runAsUser: 7}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: ssd, operator: Exists}]}]}
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: shelf, labelSelector: {matchLabels: {app: database}}}]
  topologySpreadConstraints: [{topologyKey: room, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}]
  extraEnvFrom: [{secretRef: {name: variables}}]
  initContainers: [{name: init, image: i, securityContext: &restricted {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}]
  sidecars: [{name: sidecar, image: s, securityContext: *restricted}]
