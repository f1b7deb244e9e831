{{- /*
Allows the connections that Ringfence needs in a namespace with a default-deny policy: docs/install/networks.md#connections.
A policy that has egress rules also denies all other egress, so these are separate from those of networkPolicy.enabled.
*/}}
{{- if .Values.networkPolicy.defaultDeny }}
{{- $name := include "ringfence.name" . }}
{{- $gateways := dict "podSelector" (dict "matchLabels" (include "ringfence.selector" . | fromYaml)) }}
{{- $admin := list (dict "port" 9746) }}

{{- /*
Network plugins differ in whether they see the Service's port or the endpoint's. The endpoint's addresses are not looked up,
because managed clusters replace them at any time.
*/}}
{{- $apiServer := default dict .Values.networkPolicy.apiServer }}
{{- $numbers := $apiServer.ports }}
{{- if not $numbers }}
  {{- $numbers = list 443 }}
  {{- range (lookup "discovery.k8s.io/v1" "EndpointSlice" "default" "kubernetes").ports | default (list (dict "port" 6443)) }}
    {{- $numbers = append $numbers (int .port) | uniq }}
  {{- end }}
{{- end }}
{{- $toApiServer := dict "ports" list }}
{{- range $numbers }}{{ $_ := set $toApiServer "ports" (append $toApiServer.ports (dict "port" (int .))) }}{{ end }}
{{- with $apiServer.to }}{{ $_ := set $toApiServer "to" . }}{{ end }}

{{- if include "ringfence.has-gateway" . }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-allow
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
spec:
  podSelector: {{ toJson $gateways.podSelector }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: {{ toJson $admin }}
      from: {{ concat (list $gateways) .Values.networkPolicy.from | toJson }}
  egress:
    - {{ toJson $toApiServer }}
    # Other gateways, and for `ringfence stage --fleet` the fences in member pods. Members have no common label.
    # A selector for all pods is costly: AWS's controller lists their addresses, and updates each gateway on every change.
    - ports: {{ toJson $admin }}
    # For admit.dns. No selector matches a node-local DNS cache.
    {{- range ternary (list 53 5353) (list 53) (not (empty (include "ringfence.is-openshift" .))) }}
    - ports: [{ port: {{ . }}, protocol: UDP }, { port: {{ . }}, protocol: TCP }]
    {{- end }}
{{- end }}

{{- if include "ringfence.has-hook" . }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "ringfence.hook-metadata" . | nindent 2 }}
  namespace: {{ .Release.Namespace | quote }}
spec:
  podSelector:
    matchLabels: {{- include "ringfence.hook-labels" . | nindent 6 }}
  policyTypes: [Egress]
  egress:
    - {{ toJson $toApiServer }}
{{- end }}

{{- if include "ringfence.has-webhook" . }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ringfence.webhook.name" . }}-allow
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ringfence.webhook.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "ringfence.webhook.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # Open to everyone, because the API server may connect through a tunnel or from any control plane address.
    - ports: [{ port: {{ int .Values.webhook.port }} }]
    {{- with .Values.networkPolicy.from }}
    - ports: {{ toJson $admin }}
      from: {{ toJson . }}
    {{- end }}
  egress:
    - {{ toJson $toApiServer }}
{{- end }}
{{- end }}
