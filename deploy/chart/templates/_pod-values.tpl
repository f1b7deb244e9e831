{{/* The labels of gateways and hook pods: the user's labels, and those that disable mesh injection. A mesh's proxy would cut gateways off from each other, and keep a Job from completing. */}}
{{- define "ringfence.pod-labels" -}}
{{- $noMesh := dict "sidecar.istio.io/inject" "false" "istio.io/dataplane-mode" "none" "kuma.io/sidecar-injection" "disabled" }}
{{- $reserved := concat (include "ringfence.own-labels" . | fromYaml | keys) (list "ringfence.dev/finds-members" "ringfence.dev/known-apps" "pod-template-generation") }}
{{- $common := include "ringfence.add-entries" (dict "name" "commonLabels" "written" .Values.commonLabels "own" (deepCopy $noMesh) "reserved" $reserved) | fromYaml }}
{{- $labels := include "ringfence.add-entries" (dict "name" "podLabels" "written" .Values.podLabels "own" $noMesh "reserved" $reserved) | fromYaml }}
{{- include "ringfence.override-labels" (list $common $labels) }}
{{- end }}

{{/* Prints a list of label maps as one, in which later maps override earlier ones. Unlike `merge`, it treats an empty value like any other. */}}
{{- define "ringfence.override-labels" -}}
{{- $labels := dict }}
{{- range . }}
  {{- range $key, $value := . }}{{ $_ := set $labels $key $value }}{{ end }}
{{- end }}
{{- toYaml $labels }}
{{- end }}

{{- define "ringfence.pod-annotations" -}}
{{- $noMesh := dict "linkerd.io/inject" "disabled" "consul.hashicorp.com/connect-inject" "false" }}
{{- $reserved := list "checksum/config" "kubectl.kubernetes.io/default-container" }}
{{- include "ringfence.add-entries" (dict "name" "podAnnotations" "written" .Values.podAnnotations "own" $noMesh "reserved" $reserved) }}
{{- end }}

{{/* Prints the maps `own` and `written` as one. It rejects an entry of `written` that contradicts `own`, or whose key is `reserved`. */}}
{{- define "ringfence.add-entries" -}}
{{- range $key, $value := .written }}
  {{- if or (has $key $.reserved) (ne $value (dig $key $value $.own)) }}
    {{- fail (printf "%s may not change %q: the chart sets it" $.name $key) }}
  {{- end }}
  {{- $_ := set $.own $key $value }}
{{- end }}
{{- toYaml .own }}
{{- end }}

{{/* The user's node affinity, excluding Fargate and virtual nodes, which cannot run a gateway. Terms are alternatives, so each of them gets these conditions. */}}
{{- define "ringfence.node-affinity" -}}
{{- $noFargate := dict "key" "eks.amazonaws.com/compute-type" "operator" "NotIn" "values" (list "fargate") }}
{{- $noVirtual := dict "key" "type" "operator" "NotIn" "values" (list "virtual-kubelet") }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $affinity := dig "nodeAffinity" dict (default dict .Values.affinity) | deepCopy }}
{{- $terms := dig $required "nodeSelectorTerms" (list dict) $affinity }}
{{- range $terms }}
  {{- $_ := set . "matchExpressions" (concat (default list .matchExpressions) (list $noFargate $noVirtual)) }}
{{- end }}
{{- set $affinity $required (dict "nodeSelectorTerms" $terms) | toYaml }}
{{- end }}

{{/* Rejects extra variables, volumes and mounts that conflict with those in daemonset.yaml. It prints nothing. */}}
{{- define "ringfence.check-extras" -}}
{{- $variables := list "NODE_NAME" "RINGFENCE_TOKEN" "TOKEN_SECRET_NAME" "TOKEN_SECRET_KEY" "GATEWAY_TOKENS_FILE" "RELEASE_NAME" "POD_NAMESPACE" "POD_NAME" }}
{{- $volumes := list "config" "state" "netns" "cni-results" "tokens" }}
{{- $paths := list "/etc/ringfence" "/var/lib/ringfence" "/run/netns" "/var/lib/cni/results" "/run/ringfence-tokens" }}
{{- range .Values.extraEnv }}
  {{- if has .name $variables }}{{ fail (printf "extraEnv: the gateway already has a variable %q" .name) }}{{ end }}
  {{- $variables = append $variables .name }}
{{- end }}
{{- range .Values.extraVolumes }}
  {{- if has .name $volumes }}{{ fail (printf "extraVolumes: the gateway already has a volume %q" .name) }}{{ end }}
  {{- $volumes = append $volumes .name }}
{{- end }}
{{- range .Values.extraVolumeMounts }}
  {{- if not (has .name $volumes) }}{{ fail (printf "extraVolumeMounts: there is no volume %q in extraVolumes" .name) }}{{ end }}
  {{- if has (clean .mountPath) $paths }}{{ fail (printf "extraVolumeMounts: the gateway already has a mount at %q" .mountPath) }}{{ end }}
  {{- $paths = append $paths (clean .mountPath) }}
{{- end }}
{{- end }}

{{/* Prints a line for each key or certificate that no mount provides. This is only a warning, because the user's image or an injector may provide the file. */}}
{{- define "ringfence.unmounted-files" -}}
{{- range prepend (default list .Values.gateway.rings) .Values.gateway }}
  {{- $where := ternary (printf "gateway.rings[%v]" .ring) "gateway" (hasKey . "ring") }}
  {{- $settings := dict "encryption.keyFiles" (dig "encryption" "keyFiles" list .) }}
  {{- range $key, $file := pick (default dict .tls) "certFile" "keyFile" "caFile" }}
    {{- $_ := set $settings (print "tls." $key) (list $file) }}
  {{- end }}
  {{- range $setting, $files := $settings }}
    {{- range $file := compact $files }}
      {{- $isMounted := false }}
      {{- range $.Values.extraVolumeMounts }}
        {{- if hasPrefix (print (clean .mountPath) "/") (print (clean $file) "/") }}{{ $isMounted = true }}{{ end }}
      {{- end }}
      {{- if not $isMounted }}{{ printf "\n  %s.%s: %q" $where $setting $file }}{{ end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
