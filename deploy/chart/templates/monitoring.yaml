{{- define "ringfence.alerts" -}}
{{- $docs := .Values.alerts.docsUrl | default "docs" | trimSuffix "/" }}
{{- $file := ternary "files/alerts-short.yaml" "files/alerts.yaml" (eq (.Values.alerts.set | default "full") "short") }}
{{- $rules := .Files.Get $file | replace "runbook_url: docs/" (printf "runbook_url: %s/" $docs) | trim }}
{{- if include "ringfence.has-gateway" . }}
  {{- /* An alert's reader is outside the cluster. With --fleet, any gateway reports on all nodes. */}}
  {{- $exec := printf "`kubectl exec -n %s ds/%s -- ringfence " .Release.Namespace (include "ringfence.name" .) }}
  {{- $rules = regexReplaceAll "`ringfence status`( in that gateway| in the gateway on the pod's node| on that sidecar or gateway)?" $rules "`ringfence status --fleet`" }}
  {{- $rules = regexReplaceAll "`ringfence (status|rejoin|stage [^`]*--fleet)" $rules (print $exec "${1}") }}
{{- end }}
{{- $rules }}
{{- end }}

{{- $labels := include "ringfence.labels" . | fromYaml }}
{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ringfence.name" . }}-dashboard
  namespace: {{ .Values.dashboard.namespace | default .Release.Namespace | quote }}
  labels: {{- merge (dict) .Values.dashboard.labels $labels | toYaml | nindent 4 }}
  annotations: {{- toYaml .Values.dashboard.annotations | nindent 4 }}
data:
  ringfence.json: |
    {{- .Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}

{{- if .Values.alerts.enabled }}
{{- $isConfigMap := eq .Values.alerts.kind "ConfigMap" }}
---
apiVersion: {{ ternary "v1" "monitoring.coreos.com/v1" $isConfigMap }}
kind: {{ .Values.alerts.kind }}
metadata:
  name: {{ include "ringfence.name" . }}-alerts
  namespace: {{ .Values.alerts.namespace | default .Release.Namespace | quote }}
  labels: {{- merge (dict) .Values.alerts.labels $labels | toYaml | nindent 4 }}
{{- if $isConfigMap }}
data:
  ringfence-alerts.yaml: |
    {{- include "ringfence.alerts" . | nindent 4 }}
{{- else }}
spec:
  {{- include "ringfence.alerts" . | nindent 2 }}
{{- end }}
{{- end }}
