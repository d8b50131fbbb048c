apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "highwater.name" . }}
  {{- include "highwater.metadata" (dict "root" $) | nindent 2 }}
spec:
  # A partition with three replicas and min.insync.replicas=2 tolerates one, in a cluster of any size.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "highwater.selector" . | nindent 6 }}
