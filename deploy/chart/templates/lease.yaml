{{- if include "ringfence.has-gateway" . }}
# The gateways use this Lease for leader election. It is deleted with the release, so a new installation ignores the stage changes of an earlier one.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: {{ include "ringfence.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
{{- if include "ringfence.creates-rbac" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ringfence.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ include "ringfence.name" . | quote }}]
    verbs: [get, list, watch, patch]
  # Argo CD never applies a Lease, so a gateway must be able to create it. RBAC cannot restrict `create` to one name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  # A gateway removes its nftables rules when it sees that its DaemonSet is deleted.
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "ringfence.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "ringfence.name" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "ringfence.service-account" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- end }}
