{{- if .Values.backup.enabled }}
{{- $name := include "dynamo.backup" . -}}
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
      {{- with .Values.backup.deadlineSeconds }}
      activeDeadlineSeconds: {{ int . }}
      {{- end }}
      # Exit code 2 has kept a degraded backup. A retry would only displace an older one.
      podFailurePolicy:
        rules:
          - {action: FailJob, onExitCodes: {operator: In, values: [2]}}
      template:
        {{- $script := .Files.Get "files/dynamo-backup" }}
        {{- $args := list "/data" .Values.backup.keep }}
        spec: {{- include "dynamo.jobPod" (dict "chart" . "script" $script "args" $args) | nindent 10 }}
---
# This never runs by itself. It is the template for `kubectl create job --from`.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "dynamo.name" . | trunc 44 | trimSuffix "-" }}-restore
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
spec:
  schedule: "@yearly"
  suspend: true
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        {{- $script = .Files.Get "files/dynamo-restore" }}
        {{- $args = concat (list "/data" (.Values.backup.restoreFrom | default "newest")) (.Values.backup.restoreOptions | default list) }}
        spec: {{- include "dynamo.jobPod" (dict "chart" . "script" $script "args" $args) | nindent 10 }}
---
# Some storage binds a claim only when a pod uses it, and `helm --wait` waits for that.
{{- $pod := include "dynamo.jobPod" (dict "chart" . "script" "true" "args" list) }}
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod cannot be changed, so another pod needs another name.
  name: {{ $name }}-{{ sha256sum $pod | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
spec:
  template:
    spec: {{- $pod | nindent 6 }}
{{- end }}
