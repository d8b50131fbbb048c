# For Kafka's bootstrap, MQTT and the HTTP API: any ready broker.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "highwater.name" . }}
  {{- include "highwater.metadata" (dict "root" $ "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  selector: {{- include "highwater.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: mqtt, port: 8883, targetPort: mqtt}
    {{- if .Values.websocket.enabled }}
    - {name: mqtt-wss, port: 8084, targetPort: mqtt-wss}
    {{- end }}
    - {name: https, port: 9640, targetPort: https}
---
# The DNS name of each broker.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "highwater.name" . }}-brokers
  {{- include "highwater.metadata" (dict "root" $ "labels" (include "highwater.selector" . | fromYaml)) | nindent 2 }}
spec:
  clusterIP: None
  # Brokers must reach each other to become ready, and to hand over leaderships when they stop.
  publishNotReadyAddresses: true
  selector: {{- include "highwater.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: https, port: 9640, targetPort: https}
    - {name: peer, port: 7001, targetPort: peer}
