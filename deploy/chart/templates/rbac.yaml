{{- if include "ringfence.has-gateway" . }}
{{- if include "ringfence.creates-service-accounts" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ringfence.service-account" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
  {{- with (default dict .Values.serviceAccount).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- if include "ringfence.creates-rbac" . }}
---
# The gateway maps addresses to pods on every node, because rings span nodes. Services show which ClusterIPs lead to a ring.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "ringfence.name" . }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [pods, namespaces, services]
    verbs: [get, list, watch]
  # To find the pods of rings outside the selector, so that fences can remove them from gossip.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  # The leader maintains a GossipRing for each ring. It has no permission to change a spec.
  - apiGroups: [ringfence.dev]
    resources: [gossiprings]
    verbs: [list, watch, create, delete]
  - apiGroups: [ringfence.dev]
    resources: [gossiprings/status]
    verbs: [update]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "ringfence.name" . }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
  annotations:
    # This object survives the deletion of the namespace. `kubectl ringfence off` then uses these values to remove the nftables rules.
    ringfence.dev/netns-dir: {{ include "ringfence.netns-host-path" . | quote }}
    ringfence.dev/image: {{ include "ringfence.image" . | quote }}
    ringfence.dev/pull-secrets: "{{ range .Values.imagePullSecrets }}{{ .name }} {{ end }}"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "ringfence.name" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "ringfence.service-account" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- end }}
