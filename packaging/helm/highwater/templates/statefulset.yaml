{{- if eq (int .Values.replicas) 2 }}
  {{- fail "two brokers tolerate no failure; set replicas to 1, or to 3 or more" }}
{{- end }}
{{- if and .Values.racks (lt (len .Values.racks) (int .Values.replicas)) }}
  {{- fail "racks is shorter than replicas; list a rack for each broker" }}
{{- end }}
{{- $selector := include "highwater.selector" . | fromYaml }}
{{- range keys .Values.commonLabels .Values.podLabels }}
  {{- if hasKey $selector . }}
    {{- fail (printf "the chart selects its pods by the label %s; remove it from commonLabels and podLabels" .) }}
  {{- end }}
{{- end }}
{{- $brokers := dict "labelSelector" (dict "matchLabels" $selector) }}
{{- $affinity := deepCopy .Values.affinity }}
{{- if .Values.requireSeparateNodes }}
  {{- $key := "requiredDuringSchedulingIgnoredDuringExecution" }}
  {{- $terms := append (dig "podAntiAffinity" $key list $affinity) (merge (dict "topologyKey" "kubernetes.io/hostname") $brokers) }}
  {{- $affinity = mergeOverwrite $affinity (dict "podAntiAffinity" (dict $key $terms)) }}
{{- end }}
{{- $domain := include "highwater.peerDomain" . }}
{{- $auth := required "set auth.secretName; see docs/operators/kubernetes.md" .Values.auth.secretName }}
{{- $nodes := list }}
{{- range until (int (min 3 .Values.replicas)) }}
  {{- $nodes = append $nodes (printf "%d@%s-%d.%s:7001" (add1 .) (include "highwater.name" $) (add1 .) $domain) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "highwater.name" . }}
  {{- include "highwater.metadata" (dict "root" $) | nindent 2 }}
spec:
  serviceName: {{ include "highwater.name" . }}-brokers
  replicas: {{ .Values.replicas }}
  ordinals: {start: 1}
  # No broker is ready without a quorum, so the pods cannot start one after another.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "highwater.selector" . | nindent 6 }}
  template:
    metadata:
      {{- $checksum := dict "checksum/settings" (include (print .Template.BasePath "/configmap.yaml") . | sha256sum) }}
      {{- $labels := merge dict $selector .Values.podLabels }}
      {{- include "highwater.metadata" (dict "root" $ "labels" $labels "annotations" (merge $checksum .Values.podAnnotations)) | nindent 6 }}
    spec:
      {{- include "highwater.pod" . | nindent 6 }}
      serviceAccountName: {{ include "highwater.serviceAccount" . }}
      # The preStop hook, then the drain and the shutdown.
      terminationGracePeriodSeconds: {{ add .Values.replicationWaitSeconds 70 }}
      affinity: {{ toJson $affinity }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints }}
        - {{ .labelSelector | empty | ternary $brokers dict | merge (deepCopy .) | toJson }}
        {{- end }}
      initContainers: {{ toJson .Values.initContainers }}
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
            - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            {{- with .Values.racks }}
            - {name: RACKS, value: {{ join "," . | quote }}}
            {{- end }}
            {{- if and ((.Values.resources).requests).memory (not ((.Values.resources).limits).memory) (not (hasKey .Values.settings "memory.limit")) }}
            - {name: MEMORY_REQUEST, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: "1"}}}
            {{- end }}
            {{- range $store, $secret := dict "REMOTE" .Values.remoteStorage.secretName "BACKUP" .Values.backupStorage.secretName }}
            {{- if $secret }}
            {{- range list "ACCESS_KEY_ID" "SECRET_ACCESS_KEY" }}
            - {name: HIGHWATER_{{ $store }}_STORAGE_S3_{{ . }}, valueFrom: {secretKeyRef: {name: {{ $secret }}, key: AWS_{{ . }}}}}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- with .Values.backupStorage.encryptionSecretName }}
            - {name: HIGHWATER_BACKUP_ENCRYPTION_KEY, valueFrom: {secretKeyRef: {name: {{ . }}, key: backup.key}}}
            {{- end }}
            - {name: HIGHWATER_SASL_INITIAL_USERS, valueFrom: {secretKeyRef: {name: {{ $auth }}, key: admin.scram}}}
            # For `kubectl exec`, also while no broker is ready.
            - {name: HIGHWATER_CLIENT_CONFIG, value: /etc/highwater/client.properties}
            - {name: HIGHWATER_BOOTSTRAP, value: "$(POD_NAME).$(PEER_DOMAIN):9092"}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          envFrom: {{ toJson .Values.extraEnvFrom }}
          ports:
            - {name: kafka, containerPort: 9092}
            {{- if .Values.external.kafka.enabled }}
            - {name: kafka-external, containerPort: 9094}
            {{- end }}
            - {name: mqtt, containerPort: 8883}
            {{- if .Values.websocket.enabled }}
            - {name: mqtt-wss, containerPort: 8084}
            {{- end }}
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
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- with .Values.sidecars }}{{ toYaml . | nindent 8 }}{{ end }}
      volumes:
        - name: settings
          configMap: {name: {{ include "highwater.name" . }}}
        - name: tls
          secret:
            secretName: {{ required "set tls.secretName; see docs/operators/kubernetes.md" .Values.tls.secretName }}
            defaultMode: 0440
        - name: auth
          secret:
            secretName: {{ $auth }}
            defaultMode: 0440
            items: [{key: cluster.secret, path: cluster.secret}]
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .Values.storage.annotations }}
        annotations: {{ toJson . }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className | default .Values.global.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
