{{- define "highwater.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "highwater.labels" -}}
app.kubernetes.io/name: highwater
app.kubernetes.io/instance: {{ include "highwater.name" . }}
{{- end }}

{{/* The labels of the brokers' pods. The pods of Jobs must not match them. */}}
{{- define "highwater.selector" -}}
{{ include "highwater.labels" . }}
app.kubernetes.io/component: broker
{{- end }}

{{/* The labels and annotations of an object. Takes `root`, and optionally `labels` and `annotations`. */}}
{{- define "highwater.metadata" -}}
labels: {{ merge (include "highwater.labels" .root | fromYaml) (.labels | default dict) .root.Values.commonLabels | toJson }}
annotations: {{ merge dict (.annotations | default dict) .root.Values.commonAnnotations | toJson }}
{{- end }}

{{- define "highwater.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "highwater.name" .) "default" .Values.serviceAccount.create) }}
{{- end }}

{{- define "highwater.host" -}}
{{ include "highwater.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "highwater.peerDomain" -}}
{{ include "highwater.name" . }}-brokers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* What the pods of brokers and of Jobs have in common. */}}
{{- define "highwater.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- $secrets := list }}
{{- range concat .Values.image.pullSecrets (.Values.global.imagePullSecrets | default list) }}
  {{- $secrets = append $secrets (kindIs "string" . | ternary (dict "name" .) .) }}
{{- end }}
imagePullSecrets: {{ uniq $secrets | toJson }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "highwater.container" -}}
image: {{ with .Values.global.imageRegistry }}{{ . }}/{{ end }}{{ required "set image.repository to the image that you built from the Dockerfile" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ toJson .Values.securityContext }}
{{- end }}
