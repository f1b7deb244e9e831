{{/* The effective value of webhook.awaitGateway: true, auto or false. */}}
{{- define "ringfence.await-gateway" -}}
{{- if not (kindIs "invalid" .Values.webhook.awaitGateway) }}
  {{- toString .Values.webhook.awaitGateway }}
{{- else if and (include "ringfence.has-gateway" .) (not (include "ringfence.await-gateway.obstacle" .)) -}}
  auto
{{- else -}}
  false
{{- end }}
{{- end }}

{{/* Why the chart cannot install the wait by default, and what to do about it. Empty if it can. */}}
{{- define "ringfence.await-gateway.obstacle" -}}
{{- if lt (regexFind "[0-9]+" .Capabilities.KubeVersion.Minor | int) 28 -}}
The webhook needs Kubernetes 1.28 or later. Upgrade the cluster first.
{{- else if not (and (include "ringfence.creates-rbac" .) (include "ringfence.creates-service-accounts" .)) -}}
The webhook needs a ServiceAccount and RBAC permissions of its own. Create them first (docs/reference/chart.md).
{{- end }}
{{- end }}
