{{- if eq (int .Values.replicas) 2 }}
  {{- fail "two brokers tolerate no failure; set replicas to 1, or to 3 or more" }}
{{- end }}
{{- $domain := include "highwater.peerDomain" . }}
{{- $auth := required "set auth.secretName; see docs/operators/kubernetes.md" .Values.auth.secretName }}
{{- $nodes := list }}
{{- range until (int (min 3 .Values.replicas)) }}
  {{- $nodes = append $nodes (printf "%d@%s-%d.%s:7001" (add1 .) $.Release.Name (add1 .) $domain) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "highwater.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-brokers
  replicas: {{ .Values.replicas }}
  ordinals: {start: 1}
  # No broker is ready without a quorum, so the pods cannot start one after another.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "highwater.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "highwater.selector" . | nindent 8 }}
      annotations:
        checksum/settings: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "highwater.pod" . | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # The preStop hook, then the drain and the shutdown.
      terminationGracePeriodSeconds: {{ add .Values.replicationWaitSeconds 70 }}
      {{- if .Values.requireSeparateNodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "highwater.selector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "highwater.selector" . | nindent 14 }}
      containers:
        - name: broker
          {{- include "highwater.container" . | nindent 10 }}
          command:
            - bash
            - -euc
            {{- if .Values.maintenance }}
            - trap 'exit 0' TERM; sleep infinity & wait
            {{- else }}
            - | {{- .Files.Get "scripts/start.sh" | trim | nindent 14 }}
            {{- end }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PEER_DOMAIN, value: {{ quote $domain }}}
            - {name: INITIAL_NODES, value: {{ join "," $nodes | quote }}}
            - {name: REPLICATION_WAIT_SECONDS, value: {{ int .Values.replicationWaitSeconds | quote }}}
            {{- with .Values.external.kafka }}
            {{- if .enabled }}
            - {name: EXTERNAL_HOST, value: {{ required "set external.kafka.host to the name that clients use" .host | quote }}}
            {{- if eq .type "NodePort" }}
            - {name: NODE_PORT_BASE, value: {{ quote .nodePortBase }}}
            {{- end }}
            {{- end }}
            {{- end }}
            - {name: HIGHWATER_SASL_INITIAL_USERS, valueFrom: {secretKeyRef: {name: {{ $auth }}, key: admin.scram}}}
            # For `kubectl exec`, also while no broker is ready.
            - {name: HIGHWATER_CLIENT_CONFIG, value: /etc/highwater/client.properties}
            - {name: HIGHWATER_BOOTSTRAP, value: "$(POD_NAME).$(PEER_DOMAIN):9092"}
          ports:
            - {name: kafka, containerPort: 9092}
            {{- if .Values.external.kafka.enabled }}
            - {name: kafka-external, containerPort: 9094}
            {{- end }}
            - {name: mqtt, containerPort: 8883}
            - {name: https, containerPort: 9640}
            - {name: peer, containerPort: 7001}
          {{- if not .Values.maintenance }}
          # /live also responds during log recovery and without a quorum, so there is no startup probe.
          livenessProbe:
            httpGet: {path: /live, port: https, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          readinessProbe:
            httpGet: {path: /ready, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            preStop:
              exec:
                command:
                  - bash
                  - -uc
                  - | {{- .Files.Get "scripts/pre-stop.sh" | trim | nindent 20 }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/highwater}
            - {name: settings, mountPath: /etc/highwater, readOnly: true}
            - {name: tls, mountPath: /secrets/tls, readOnly: true}
            - {name: auth, mountPath: /secrets/auth, readOnly: true}
      volumes:
        - name: settings
          configMap: {name: {{ .Release.Name }}}
        - name: tls
          secret:
            secretName: {{ required "set tls.secretName; see docs/operators/kubernetes.md" .Values.tls.secretName }}
            defaultMode: 0440
        - name: auth
          secret:
            secretName: {{ $auth }}
            defaultMode: 0440
            items: [{key: cluster.secret, path: cluster.secret}]
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
