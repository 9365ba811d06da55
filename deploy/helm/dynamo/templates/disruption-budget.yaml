# With three copies and quorums of two, every key stays available while one node is down.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "dynamo.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "dynamo.selector" . | nindent 6 }}
