{{- if include "ringfence.has-gateway" . }}
{{- $old := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "gossiprings.ringfence.dev" }}
{{- $owner := dig "metadata" "annotations" dict (default dict $old) }}
{{- $isOurs := and (eq (get $owner "meta.helm.sh/release-name") .Release.Name) (eq (get $owner "meta.helm.sh/release-namespace") .Release.Namespace) }}
{{- /* It is a template, because Helm does not upgrade what is in crds/. Another release of the chart may have brought it already. */}}
{{- if or (not $old) $isOurs }}
{{ .Files.Get "files/crd.yaml" }}
{{- end }}
{{- end }}
