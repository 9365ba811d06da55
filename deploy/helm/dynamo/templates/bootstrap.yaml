{{- /*
Empty pods may form a cluster only until the ConfigMap NAME-formed exists, so that a loss of all volumes cannot look like
an empty database. A hook creates it once a pod is ready. It is no part of the release, so a rollback keeps it.
*/}}
{{- $name := include "dynamo.name" . }}
# Not part of the pod template, so that a change of `replicas` restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-bootstrap
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
data:
  BOOTSTRAP_EXPECT: {{ .Values.replicas | quote }}

{{- /* Under `helm template`, even a list is empty. Its output is applied all at once, so it must not have these hooks. */}}
{{- if lookup "v1" "ConfigMap" .Release.Namespace "" }}
{{- $isFormed := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-formed" $name) }}
{{- if and (int .Values.replicas) (not $isFormed) (not .Values.recovering) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-wait
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: 3600
  template:
    metadata: {{- include "dynamo.jobMetadata" . | nindent 6 }}
    spec:
      {{- include "dynamo.jobSettings" . | nindent 6 }}
      containers:
        - name: wait
          {{- include "dynamo.jobContainer" . | nindent 10 }}
          command: [bash, -c, {{ .Files.Get "files/dynamo-wait" | quote }}, dynamo-wait, {{ include "dynamo.nodes" . }}]
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-formed
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "-1"
data:
  BOOTSTRAP_EXPECT: "0"
{{- end }}
---
# `helm uninstall` replaces that ConfigMap with this one, and deletes it. A later install can then form a cluster.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-formed
  namespace: {{ .Release.Namespace | quote }}
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
