{{- define "dynamo.backup" -}}
{{ include "dynamo.name" . | trunc 45 | trimSuffix "-" }}-backup
{{- end }}

{{/*
A pod with the backups' volume. It runs `script` with `args`, followed by the options that connect to the cluster.
It lacks the nodes' labels, so that no Service selects it.
*/}}
{{- define "dynamo.backupPod" -}}
{{- with .chart -}}
restartPolicy: Never
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 2 }}
nodeSelector: {{- toYaml .Values.nodeSelector | nindent 2 }}
tolerations: {{- toYaml .Values.tolerations | nindent 2 }}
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
    command: [sh, -c, {{ $.script | quote }}, dynamo-backup]
    args:
      {{- range $.args }}
      - {{ . | quote }}
      {{- end }}
      - --host={{ include "dynamo.name" . }}.{{ .Release.Namespace }}.svc
      {{- if .Values.tls.enabled }}
      - --tls
      - --cacert=/etc/dynamo/tls/ca.crt
      {{- end }}
      {{- if .Values.backup.certificateSecret }}
      - --cert=/etc/dynamo/client/tls.crt
      - --key=/etc/dynamo/client/tls.key
      {{- end }}
      {{- with .Values.backup.user }}
      - {{ printf "--user=%s" . | quote }}
      {{- end }}
    env:
      - name: REDISCLI_AUTH
        valueFrom:
          secretKeyRef: {name: {{ .Values.backup.passwordSecret | default (include "dynamo.secret" .) }}, key: password}
    resources: {{- toYaml .Values.backup.resources | nindent 6 }}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
    volumeMounts:
      - {name: data, mountPath: /data}
      {{- if .Values.tls.enabled }}
      - {name: tls, mountPath: /etc/dynamo/tls, readOnly: true}
      {{- end }}
      {{- if .Values.backup.certificateSecret }}
      - {name: client, mountPath: /etc/dynamo/client, readOnly: true}
      {{- end }}
volumes:
  - name: data
    persistentVolumeClaim: {claimName: {{ include "dynamo.backup" . }}}
  {{- if .Values.tls.enabled }}
  - name: tls
    secret:
      secretName: {{ .Values.tls.existingSecret }}
      items: [{key: ca.crt, path: ca.crt}]
      defaultMode: 0440
  {{- end }}
  {{- with .Values.backup.certificateSecret }}
  - name: client
    secret: {secretName: {{ . }}, defaultMode: 0440}
  {{- end }}
{{- end }}
{{- end }}
