{{- /*
This ConfigMap exists while `recovering` is set. The upgrade that removes it admits the application, so it needs a restore
job that has succeeded since.
*/}}
{{- $name := printf "%s-recovery" (include "dynamo.name" .) }}
{{- $running := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- if .Values.recovering }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
{{- else if $running }}
{{- $last := dict "began" $running.metadata.creationTimestamp }}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
{{- if and (eq (dig "labels" "dynamo/restores" "" .metadata) $.Release.Name) (ge .metadata.creationTimestamp $last.began) }}
{{- $last = dict "began" .metadata.creationTimestamp "succeeded" .status.succeeded }}
{{- end }}
{{- end }}
{{- if not $last.succeeded }}
{{- fail (printf "the restore job has not succeeded; see docs/reference/kubernetes.md. To admit the application anyway, first run `kubectl -n %s delete configmap %s`" .Release.Namespace $name) }}
{{- end }}
{{- end }}
