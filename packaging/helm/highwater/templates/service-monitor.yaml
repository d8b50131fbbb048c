{{- if .Values.serviceMonitor.enabled }}
{{- $secret := required "set serviceMonitor.secretName to a Secret with a username and a password" .Values.serviceMonitor.secretName }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "highwater.name" . }}
  {{- include "highwater.metadata" (dict "root" $ "labels" .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  # The job is named after the release.
  jobLabel: app.kubernetes.io/instance
  # Only the headless Service has these labels, so each broker is scraped once.
  selector:
    matchLabels: {{- include "highwater.selector" . | nindent 6 }}
  endpoints:
    - port: https
      scheme: https
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      tlsConfig:
        serverName: {{ include "highwater.host" . }}
        ca:
          secret: {name: {{ .Values.tls.secretName }}, key: ca.crt}
      basicAuth:
        username: {name: {{ $secret }}, key: username}
        password: {name: {{ $secret }}, key: password}
      # A pod's address changes with each restart.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
