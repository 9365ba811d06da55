{{- if not .Values.auth.existingSecret }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "dynamo.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "dynamo.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
data:
  {{- range list "password" "peer-secret" }}
  {{ . }}: {{ get $kept . | default (randAlphaNum 48 | b64enc) | quote }}
  {{- end }}
{{- end }}
