{{/*
The stage in the gateways' configuration. It is empty for gateway.stage=manual, which only the chart knows.
`auto` advances to stages that cut off an unfenced member, so it is the default only if every member can wait for a fence.
*/}}
{{- define "ringfence.stage" -}}
{{- if .Values.gateway.stage }}
  {{- if ne .Values.gateway.stage "manual" }}{{ .Values.gateway.stage }}{{ end }}
{{- else if include "ringfence.why-unfenced" . -}}
  accept
{{- else -}}
  auto
{{- end }}
{{- end }}

{{/* Why a member may run without a fence. Empty if the values give no reason. */}}
{{- define "ringfence.why-unfenced" -}}
{{- if eq (include "ringfence.await-gateway" .) "false" -}}
new pods do not wait for their fences
{{- else if include "ringfence.node-restriction" . -}}
the value `{{ include "ringfence.node-restriction" . }}` may keep gateways off some nodes
{{- end }}
{{- end }}

{{/* The name of a value that allows gateways on fewer nodes than its default does. Empty if there is none. */}}
{{- define "ringfence.node-restriction" -}}
{{- $hasRequiredAffinity := false }}
{{- range .Values.affinity }}
  {{- if .requiredDuringSchedulingIgnoredDuringExecution }}{{ $hasRequiredAffinity = true }}{{ end }}
{{- end }}
{{- $toleratesAll := false }}
{{- range .Values.tolerations }}
  {{- if and (eq (toString .operator) "Exists") (not .key) (not .effect) }}{{ $toleratesAll = true }}{{ end }}
{{- end }}
{{- if omit (default dict .Values.nodeSelector) "kubernetes.io/os" -}}
  nodeSelector
{{- else if $hasRequiredAffinity -}}
  affinity
{{- else if not $toleratesAll -}}
  tolerations
{{- end }}
{{- end }}
