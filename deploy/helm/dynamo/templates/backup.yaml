{{- if .Values.backup.enabled }}
{{- $name := printf "%s-backup" (include "dynamo.name" . | trunc 45 | trimSuffix "-") -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.size }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # The pod lacks the nodes' labels, so that no Service selects it.
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 12 }}
          nodeSelector: {{- toYaml .Values.nodeSelector | nindent 12 }}
          tolerations: {{- toYaml .Values.tolerations | nindent 12 }}
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command: [sh, -c, {{ .Files.Get "files/dynamo-backup" | quote }}, dynamo-backup]
              args:
                - /data
                - {{ .Values.backup.keep | quote }}
                - --host={{ include "dynamo.name" . }}.{{ .Release.Namespace }}.svc
                {{- if .Values.tls.enabled }}
                - --tls
                - --cacert=/etc/dynamo/tls/ca.crt
                {{- end }}
              env:
                - name: REDISCLI_AUTH
                  valueFrom:
                    secretKeyRef: {name: {{ include "dynamo.secret" . }}, key: password}
              resources: {{- toYaml .Values.backup.resources | nindent 16 }}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: data, mountPath: /data}
                {{- if .Values.tls.enabled }}
                - {name: tls, mountPath: /etc/dynamo/tls, readOnly: true}
                {{- end }}
          volumes:
            - name: data
              persistentVolumeClaim: {claimName: {{ $name }}}
            {{- if .Values.tls.enabled }}
            - name: tls
              secret:
                secretName: {{ .Values.tls.existingSecret }}
                items: [{key: ca.crt, path: ca.crt}]
                defaultMode: 0440
            {{- end }}
{{- end }}
