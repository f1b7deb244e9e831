{{- if include "ringfence.has-gateway" . }}
{{- $old := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "gossiprings.ringfence.dev" }}
{{- $owner := dig "metadata" "annotations" dict (default dict $old) }}
{{- $isOurs := and (eq (get $owner "meta.helm.sh/release-name") .Release.Name) (eq (get $owner "meta.helm.sh/release-namespace") .Release.Namespace) }}
{{- /* The CRD is a template, because Helm does not upgrade files in crds/. Another release of the chart may have installed it already. */}}
{{- if or (not $old) $isOurs }}
{{- $crd := .Files.Get "files/crd.yaml" }}
{{- with .Values.commonLabels }}
  {{- $crd = replace "\nmetadata:\n" (printf "\nmetadata:\n  labels: %s\n" (toJson .)) $crd }}
{{- end }}
{{ $crd }}
{{- end }}
{{- end }}
