{{- $classes := list }}
{{- if include "ringfence.has-gateway" . }}{{ $classes = append $classes (include "ringfence.priority-class" .) }}{{ end }}
{{- if include "ringfence.has-webhook" . }}{{ $classes = append $classes .Values.webhook.priorityClassName }}{{ end }}
{{- $critical := list }}
{{- range uniq $classes }}{{ if hasPrefix "system-" . }}{{ $critical = append $critical . }}{{ end }}{{ end }}
{{- if $critical }}
# GKE allows a pod of a critical priority class only in a namespace that has a quota for that class. This quota limits nothing.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ include "ringfence.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
spec:
  scopeSelector:
    matchExpressions:
      - { scopeName: PriorityClass, operator: In, values: {{ toJson $critical }} }
{{- end }}
