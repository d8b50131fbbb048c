{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "highwater.serviceAccount" . }}
  {{- include "highwater.metadata" (dict "root" $ "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
{{- end }}
