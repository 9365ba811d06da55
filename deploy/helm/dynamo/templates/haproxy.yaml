{{- /* files/haproxy.cfg, with the lines of its first node repeated for each pod. */}}
{{- define "dynamo.haproxyFile" }}
{{- range $line := .Files.Get "files/haproxy.cfg" | splitList "\n" }}
{{- if regexMatch `\bn1\b|NODE1` $line }}
{{- range $pod := until (int $.Values.replicas) }}
{{- $address := printf "%s-%d.%s:6379" (include "dynamo.name" $) $pod (include "dynamo.nodes" $) }}
{{- $own := regexReplaceAll `(\bn|NODE)1` $line (printf "${1}%d" (add1 $pod)) }}
{{ replace (printf "n%d:6379" (add1 $pod)) $address $own }}
{{- end }}
{{- else if not (regexMatch `\bn[23]\b|NODE[23]` $line) }}
{{ $line }}
{{- end }}
{{- end }}
{{- end }}

{{- if (.Values.haproxy).enabled }}
{{- $file := include "dynamo.haproxyFile" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dynamo.name" . }}-haproxy
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
data:
  haproxy.cfg: {{ quote $file }}
---
# One on each machine, for that machine's clients. A Service would keep the HAProxy of a dead machine for 50 s too.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "dynamo.name" . }}-haproxy
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamo.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "dynamo.haproxySelector" . | nindent 6 }}
  updateStrategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    {{- $pod := dict "values" .Values.haproxy "labels" (include "dynamo.haproxySelector" .) }}
    {{- $pod = set $pod "annotations" (dict "checksum/file" (sha256sum $file)) }}
    metadata: {{- include "dynamo.podMetadata" $pod | nindent 6 }}
    spec:
      {{- with .Values.haproxy.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.haproxy.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.haproxy.tolerations | nindent 8 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 99
        runAsGroup: 99
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: haproxy
          image: {{ .Values.haproxy.image | quote }}
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            # `kubectl port-forward` connects to loopback.
            - {name: LISTEN, value: "$(POD_IP):6379,127.0.0.1:6379"}
            - {name: FOLLOW_DNS, value: "yes"}
            - {name: RUN_AS, value: ""}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            tcpSocket: {port: redis}
          # The Service must drop this pod first. A connection to the address of a pod that is gone gets no answer.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          resources: {{- toYaml .Values.haproxy.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: file, mountPath: /usr/local/etc/haproxy, readOnly: true}
      volumes:
        - name: file
          configMap: {name: {{ include "dynamo.name" . }}-haproxy}
{{- end }}
