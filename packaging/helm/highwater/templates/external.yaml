{{- $kafka := .Values.external.kafka }}
{{- if $kafka.enabled }}
{{- if and (eq $kafka.type "LoadBalancer") (not (contains "{id}" $kafka.host)) }}
  {{- fail "each broker has its own load balancer, so external.kafka.host must contain {id}" }}
{{- end }}
{{- range $id := untilStep 1 (int (add1 .Values.replicas)) 1 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-kafka-{{ $id }}
  labels: {{- include "highwater.labels" $ | nindent 4 }}
  annotations: {{ toJson $kafka.annotations | replace "{id}" (toString $id) }}
spec:
  type: {{ $kafka.type }}
  # A broker that is terminating or drained can still lead partitions.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ $id }}
  ports:
    - name: kafka
      port: 9094
      targetPort: kafka-external
      {{- if eq $kafka.type "NodePort" }}
      nodePort: {{ add $kafka.nodePortBase $id }}
      {{- end }}
{{- end }}
{{- end }}
{{- $mqtt := .Values.external.mqtt }}
{{- if $mqtt.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-mqtt
  labels: {{- include "highwater.labels" . | nindent 4 }}
  annotations: {{ toJson $mqtt.annotations }}
spec:
  type: {{ $mqtt.type }}
  externalTrafficPolicy: {{ $mqtt.externalTrafficPolicy }}
  selector: {{- include "highwater.selector" . | nindent 4 }}
  ports:
    - name: mqtt
      port: 8883
      targetPort: mqtt
      {{- if eq $mqtt.type "NodePort" }}
      nodePort: {{ $mqtt.nodePort }}
      {{- end }}
{{- end }}
