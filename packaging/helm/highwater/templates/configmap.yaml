{{- $listeners := "INTERNAL://0.0.0.0:9092" }}
{{- if .Values.external.kafka.enabled }}
  {{- $listeners = print $listeners ",EXTERNAL://0.0.0.0:9094" }}
{{- end }}
{{- /* The listener LOCAL is for the preStop hook and for `kubectl port-forward`. */}}
{{- $fixed := dict
  "listeners" $listeners
  "mqtt.listeners" "MQTT_TLS://0.0.0.0:8883"
  "http.listeners" "HTTPS://0.0.0.0:9640,LOCAL://127.0.0.1:9641"
  "internal.listener" "0.0.0.0:7001"
  "listener.security.protocol.map" "INTERNAL:SASL_SSL,EXTERNAL:SASL_SSL,LOCAL:SASL_PLAINTEXT"
  "security.inter.broker.protocol" "SSL"
  "cluster.secret.file" "/secrets/auth/cluster.secret"
  "ssl.keystore.location" "/secrets/tls/tls.crt"
  "ssl.key.location" "/secrets/tls/tls.key"
  "ssl.truststore.location" "/secrets/tls/ca.crt"
  "authorizer.enable" true
}}
{{- if .Values.tls.crl }}
  {{- $_ := set $fixed "ssl.crl.location" "/secrets/tls/crl.pem" }}
{{- end }}
{{- $settings := merge (dict "super.users" "User:admin") $fixed }}
{{- range $key, $value := .Values.settings }}
  {{- if or (hasKey $fixed $key) (has $key (list "node.id" "cluster.nodes" "advertised.listeners" "data_dir" "sasl.initial.users")) }}
    {{- fail (printf "the chart sets %s itself; remove it from settings" $key) }}
  {{- end }}
  {{- $_ := set $settings $key $value }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "highwater.labels" . | nindent 4 }}
data:
  highwater.toml: |
    {{- range $key, $value := $settings }}
    {{ quote $key }} = {{ toJson $value }}
    {{- end }}
  client.properties: |
    bootstrap.servers={{ include "highwater.host" . }}:9092
    security.protocol=SASL_SSL
    ssl.ca.location=/secrets/tls/ca.crt
    sasl.mechanism=SCRAM-SHA-512
    sasl.username=admin
