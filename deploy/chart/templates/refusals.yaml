{{- if eq (toString .Values.enabled) "false" }}
{{- fail "enabled=false has an effect only as the `condition` of this dependency in a parent's Chart.yaml" }}
{{- end }}

{{- /* --reuse-values keeps a pinned tag. The replicas would crash, and the rings would advance although no pod waits. */}}
{{- $hasOwnCertificate := and (include "ringfence.has-webhook" .) (not .Values.webhook.certManager.enabled) }}
{{- if and $hasOwnCertificate (not .Values.image.digest) (regexMatch `^v?0\.[1-4]\.\d+$` .Values.image.tag) }}
{{- fail (printf "image.tag=%s is too old for this chart: its webhook cannot create a certificate. Push the new image, and set image.tag=%s" .Values.image.tag .Chart.AppVersion) }}
{{- end }}

{{- /* The gateways that this release currently runs. */}}
{{- $running := list }}
{{- range (lookup "apps/v1" "DaemonSet" .Release.Namespace "").items }}
  {{- $isOurs := eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name }}
  {{- if and $isOurs (eq (dig "labels" "app.kubernetes.io/name" "" .metadata) "ringfence") }}{{ $running = append $running .metadata.name }}{{ end }}
{{- end }}
{{- $isRunning := has (include "ringfence.name" .) $running }}
{{- $hasGateway := include "ringfence.has-gateway" . }}
{{- if and $isRunning (not $hasGateway) }}
{{- fail "gateway.enabled=false would stop the gateways and leave their nftables rules in the pods, which blocks gossip. Run `helm uninstall`, which removes the rules, then install again" }}
{{- else if and $running (not $isRunning) }}
{{- fail (printf "fullnameOverride must stay %q: a new name would stop all gateways at once. To rename them, run `helm uninstall`, then install again" (first $running)) }}
{{- end }}
