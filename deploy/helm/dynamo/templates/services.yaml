# For clients: any node that is ready, or the HAProxy on the client's machine.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "dynamo.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
spec:
  {{- if .Values.recovering }}
  # No pod has this name, so no connection succeeds.
  selector: {app.kubernetes.io/name: dynamo-recovering}
  {{- else if (.Values.haproxy).enabled }}
  internalTrafficPolicy: Local
  selector: {{- include "dynamo.haproxySelector" . | nindent 4 }}
  {{- else }}
  selector: {{- include "dynamo.selector" . | nindent 4 }}
  {{- end }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
---
# For the nodes, which must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "dynamo.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "dynamo.selector" . | nindent 4 }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    - {name: http, port: 8379, targetPort: http}
    - {name: peer, port: 16379, targetPort: peer}
