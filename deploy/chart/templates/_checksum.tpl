{{/* The checksum of the settings that need a restart. A running gateway reloads the other settings from its mounted file, so changing them must not restart pods. */}}
{{- define "ringfence.restart-checksum" -}}
{{- $config := include "ringfence.config" . | fromYaml }}
{{- $live := .Files.Get "files/live-settings.yaml" | fromYamlArray }}
{{- $rings := list }}
{{- range $config.gateway.rings }}
  {{- include "ringfence.drop-live" (dict "settings" . "prefix" "gateway." "live" $live) }}
  {{- if omit . "ring" }}{{ $rings = append $rings . }}{{ end }}
{{- end }}
{{- $_ := set $config.gateway "rings" $rings }}
{{- include "ringfence.drop-live" (dict "settings" $config "prefix" "" "live" $live) }}
{{- toJson $config | sha256sum }}
{{- end }}

{{/* Deletes from `settings` each key whose path is in `live`, and each map that this leaves empty. It prints nothing. */}}
{{- define "ringfence.drop-live" -}}
{{- range $key, $value := .settings }}
  {{- $path := print $.prefix $key }}
  {{- if has $path $.live }}
    {{- $_ := unset $.settings $key }}
  {{- else if kindIs "map" $value }}
    {{- include "ringfence.drop-live" (dict "settings" $value "prefix" (print $path ".") "live" $.live) }}
    {{- if not $value }}{{ $_ := unset $.settings $key }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}
