{{- $jobs := list }}
{{- $users := dict }}
{{- with .Values.auth.usersSecretName }}{{ $_ := set $users "users" . }}{{ end }}
{{- if .Values.serviceMonitor.enabled }}{{ $_ := set $users "metrics" .Values.serviceMonitor.secretName }}{{ end }}
{{- if or $users .Values.provisioning }}
  {{- $script := print (.Files.Get "scripts/provision.sh") .Values.provisioning }}
  {{- $jobs = append $jobs (dict "name" "provision" "hook" "post-install,post-upgrade" "retries" 3 "script" $script "secrets" $users) }}
{{- end }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "highwater.name" .) }}
{{- if gt (dig "spec" "replicas" 0 $running | int) (int .Values.replicas) }}
  {{- $script := .Files.Get "scripts/check-scale-in.sh" }}
  {{- /* A service account that this upgrade creates does not exist yet. */}}
  {{- $account := dig "spec" "template" "spec" "serviceAccountName" "default" $running }}
  {{- /* A decommissioned broker stays in the Service for some seconds, and its metadata still lists it as a member. */}}
  {{- $remaining := list }}
  {{- range until (int .Values.replicas) }}
    {{- $remaining = append $remaining (printf "%s-%d.%s:9092" (include "highwater.name" $) (add1 .) (include "highwater.peerDomain" $)) }}
  {{- end }}
  {{- $jobs = append $jobs (dict "name" "check-scale-in" "hook" "pre-upgrade" "retries" 0 "script" $script "secrets" dict "account" $account "bootstrap" $remaining) }}
{{- end }}
{{- range $jobs }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "highwater.name" $ }}-{{ .name }}
  {{- $hook := dict "helm.sh/hook" .hook "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "highwater.metadata" (dict "root" $ "annotations" $hook) | nindent 2 }}
spec:
  backoffLimit: {{ .retries }}
  template:
    metadata:
      {{- include "highwater.metadata" (dict "root" $ "labels" $.Values.podLabels "annotations" $.Values.jobs.podAnnotations) | nindent 6 }}
    spec:
      {{- include "highwater.pod" $ | nindent 6 }}
      serviceAccountName: {{ .account | default (include "highwater.serviceAccount" $) }}
      affinity: {{ pick $.Values.affinity "nodeAffinity" | toJson }}
      restartPolicy: Never
      containers:
        - name: admin
          {{- include "highwater.container" $ | nindent 10 }}
          command:
            - bash
            - -euc
            - |
              export HIGHWATER_PASSWORD=$(</secrets/auth/admin.password)
              {{- .script | trim | nindent 14 }}
          env:
            - {name: HIGHWATER_CLIENT_CONFIG, value: /etc/highwater/client.properties}
            - {name: REPLICAS, value: {{ quote $.Values.replicas }}}
            {{- with .bootstrap }}
            - {name: HIGHWATER_BOOTSTRAP, value: {{ join "," . | quote }}}
            {{- end }}
          resources: {{ toJson $.Values.jobs.resources }}
          volumeMounts:
            - {name: settings, mountPath: /etc/highwater, readOnly: true}
            {{- range concat (list "tls" "auth") (keys .secrets | sortAlpha) }}
            - {name: {{ . }}, mountPath: /secrets/{{ . }}, readOnly: true}
            {{- end }}
      volumes:
        - name: settings
          configMap: {name: {{ include "highwater.name" $ }}}
        - name: tls
          secret:
            secretName: {{ $.Values.tls.secretName }}
            items: [{key: ca.crt, path: ca.crt}]
        - name: auth
          secret:
            secretName: {{ $.Values.auth.secretName }}
            defaultMode: 0440
            items: [{key: admin.password, path: admin.password}]
        {{- range $name, $secret := .secrets }}
        - name: {{ $name }}
          secret: {secretName: {{ $secret }}, defaultMode: 0440}
        {{- end }}
{{- end }}
