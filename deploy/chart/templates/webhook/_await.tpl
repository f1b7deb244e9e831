{{/* The effective value of webhook.awaitGateway: true, auto or false. It is cached, because the default needs lookups. */}}
{{- define "ringfence.await-gateway" -}}
{{- if not (hasKey . "awaitGateway") }}
  {{- $mode := "false" }}
  {{- if not (kindIs "invalid" .Values.webhook.awaitGateway) }}
    {{- $mode = toString .Values.webhook.awaitGateway }}
  {{- else if include "ringfence.has-gateway" . }}
    {{- if .Release.IsUpgrade }}
      {{- $mode = include "ringfence.await-gateway.installed" . }}
    {{- else if not (include "ringfence.await-gateway.obstacle" .) }}
      {{- $mode = "auto" }}
    {{- end }}
  {{- end }}
  {{- $_ := set . "awaitGateway" $mode }}
{{- end }}
{{- .awaitGateway }}
{{- end }}

{{/*
The value that the running release uses. The Deployment is looked up first, because a user who has never installed the webhook may lack the
RBAC permission to read webhook configurations.
*/}}
{{- define "ringfence.await-gateway.installed" -}}
{{- $name := include "ringfence.webhook.name" . }}
{{- $mode := "false" }}
{{- if lookup "apps/v1" "Deployment" .Release.Namespace $name }}
  {{- range (lookup "admissionregistration.k8s.io/v1" "MutatingWebhookConfiguration" "" $name).webhooks }}
    {{- if eq .name "await-gateway.ringfence.dev" }}
      {{- $mode = ternary "auto" "true" (hasSuffix "/auto" (dig "service" "path" "" .clientConfig)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $mode }}
{{- end }}

{{/* Why a new installation does not turn the wait on by default, and what to do first. Empty if it does. */}}
{{- define "ringfence.await-gateway.obstacle" -}}
{{- if lt (regexFind "[0-9]+" .Capabilities.KubeVersion.Minor | int) 28 -}}
The webhook needs Kubernetes 1.28 or later. Upgrade the cluster first.
{{- else if not (and (include "ringfence.creates-rbac" .) (include "ringfence.creates-service-accounts" .)) -}}
The webhook needs a ServiceAccount and RBAC permissions of its own. Create them first (docs/reference/chart.md).
{{- else if eq .Values.image.pullPolicy "Never" -}}
With image.pullPolicy=Never, a pod on a node without the image would wait for ever. Put the image on every node first.
{{- else if not (include "ringfence.has-cluster" .) -}}
The chart was rendered without a cluster, so it cannot keep the webhook's certificate. Set webhook.certManager.enabled first.
{{- else if and (not .Values.webhook.tolerations) (include "ringfence.are-all-nodes-tainted" .) -}}
The webhook's pods cannot be scheduled, because every node has a taint. Set webhook.tolerations first.
{{- end }}
{{- end }}

{{/* Empty unless the cluster has nodes, and each has a taint that keeps ordinary pods off. The taints of node conditions are temporary. */}}
{{- define "ringfence.are-all-nodes-tainted" -}}
{{- $nodes := (lookup "v1" "Node" "" "").items | default list }}
{{- $tainted := dict }}
{{- range $node := $nodes }}
  {{- range dig "spec" "taints" list $node }}
    {{- if and (ne .effect "PreferNoSchedule") (not (hasPrefix "node.kubernetes.io/" .key)) }}{{ $_ := set $tainted $node.metadata.name true }}{{ end }}
  {{- end }}
{{- end }}
{{- if and $nodes (eq (len $tainted) (len $nodes)) }}true{{ end }}
{{- end }}
