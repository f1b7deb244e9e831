{{- if and (include "ringfence.is-openshift" .) (include "ringfence.creates-rbac" .) }}
{{- /* The security context constraint (SCC) of each account. The default one allows no capabilities, no hostPath volumes, and no fixed user. */}}
{{- $constraints := dict }}
{{- if include "ringfence.has-gateway" . }}{{ $_ := set $constraints (include "ringfence.service-account" .) "privileged" }}{{ end }}
{{- if include "ringfence.has-webhook" . }}{{ $_ := set $constraints (include "ringfence.webhook.service-account" .) "nonroot-v2" }}{{ end }}
{{- range $account, $constraint := $constraints }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $account }}-scc
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "ringfence.labels" $ | nindent 4 }}
rules:
  - apiGroups: [security.openshift.io]
    resources: [securitycontextconstraints]
    resourceNames: [{{ $constraint }}]
    verbs: [use]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $account }}-scc
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "ringfence.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $account }}-scc
subjects:
  - kind: ServiceAccount
    name: {{ $account }}
    namespace: {{ $.Release.Namespace }}
{{- end }}
{{- end }}
