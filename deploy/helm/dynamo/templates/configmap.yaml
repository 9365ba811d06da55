# Not part of the pod template, so that a change of `replicas` restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dynamo.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
data:
  bootstrap-expect: {{ .Values.replicas | quote }}
