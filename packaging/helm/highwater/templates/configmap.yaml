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
{{- if .Values.websocket.enabled }}
  {{- $_ := set $fixed "mqtt.websocket.listeners" "MQTT_WSS://0.0.0.0:8084" }}
{{- end }}
{{- range $name, $store := pick .Values "remoteStorage" "backupStorage" }}
  {{- if and (not .url) (or .region .endpoint .secretName) }}
    {{- fail (printf "%s has no effect without a URL; set %s.url" $name $name) }}
  {{- end }}
  {{- range $key, $value := dict "url" .url "s3.region" .region "s3.endpoint" .endpoint }}
    {{- if $value }}{{ $_ := set $fixed (print (trimSuffix "Storage" $name) ".storage." $key) $value }}{{ end }}
  {{- end }}
{{- end }}
{{- $settings := merge (dict "super.users" "User:admin") $fixed }}
{{- range $key, $value := .Values.settings }}
  {{- if or (hasKey $fixed $key) (has $key (list "node.id" "broker.rack" "cluster.nodes" "advertised.listeners" "data_dir" "sasl.initial.users")) }}
    {{- fail (printf "the chart sets %s itself; remove it from settings" $key) }}
  {{- end }}
  {{- $_ := set $settings $key $value }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "highwater.name" . }}
  {{- include "highwater.metadata" (dict "root" $) | nindent 2 }}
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
  restore.sh: |
    url={{ get $settings "backup.storage.url" | default (get $settings "remote.storage.url") | replace "'" `'\''` | squote }}
    {{- .Files.Get "scripts/restore.sh" | trim | nindent 4 }}
