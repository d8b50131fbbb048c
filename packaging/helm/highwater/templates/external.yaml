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
  name: {{ include "highwater.name" $ }}-kafka-{{ $id }}
  {{- include "highwater.metadata" (dict "root" $ "annotations" (toJson $kafka.annotations | replace "{id}" (toString $id) | fromJson)) | nindent 2 }}
spec:
  type: {{ $kafka.type }}
  loadBalancerSourceRanges: {{ toJson $kafka.loadBalancerSourceRanges }}
  # A broker that is terminating or drained can still lead partitions.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "highwater.name" $ }}-{{ $id }}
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
  name: {{ include "highwater.name" . }}-mqtt
  {{- include "highwater.metadata" (dict "root" $ "annotations" $mqtt.annotations) | nindent 2 }}
spec:
  type: {{ $mqtt.type }}
  loadBalancerSourceRanges: {{ toJson $mqtt.loadBalancerSourceRanges }}
  externalTrafficPolicy: {{ $mqtt.externalTrafficPolicy }}
  selector: {{- include "highwater.selector" . | nindent 4 }}
  ports:
    - name: mqtt
      port: 8883
      targetPort: mqtt
      {{- if eq $mqtt.type "NodePort" }}
      nodePort: {{ $mqtt.nodePort }}
      {{- end }}
    {{- if .Values.websocket.enabled }}
    - name: mqtt-wss
      port: 8084
      targetPort: mqtt-wss
      {{- if eq $mqtt.type "NodePort" }}
      nodePort: {{ $mqtt.websocketNodePort }}
      {{- end }}
    {{- end }}
{{- end }}
