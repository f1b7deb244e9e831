{{- if (include "ringfence.has-webhook" .) }}
{{- $name := include "ringfence.webhook.name" . }}
{{- if include "ringfence.creates-service-accounts" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ringfence.webhook.service-account" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ringfence.webhook.labels" . | nindent 4 }}
  {{- with (default dict .Values.serviceAccount).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- if include "ringfence.creates-rbac" . }}
---
# The webhook watches namespaces, because an AdmissionReview lacks their labels and annotations.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "ringfence.webhook.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  {{- if include "ringfence.has-gateway" . }}
  # GossipRings show which rings filter gossip, and which Helm releases have members.
  - apiGroups: [ringfence.dev]
    resources: [gossiprings]
    verbs: [list, watch]
  # The init container that waits for the gateway requests as little as the LimitRanges allow.
  - apiGroups: [""]
    resources: [limitranges]
    verbs: [list, watch]
  {{- end }}
  {{- if not .Values.webhook.certManager.enabled }}
  # Each replica adds its certificate to the caBundle.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [{{ $name }}]
    verbs: [list, watch, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "ringfence.webhook.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "ringfence.webhook.service-account" . }}
    namespace: {{ .Release.Namespace | quote }}
{{- if or (include "ringfence.has-gateway" .) (not .Values.webhook.certManager.enabled) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "ringfence.webhook.metadata" . | nindent 2 }}
rules:
  {{- if include "ringfence.has-gateway" . }}
  # While this Service exists, Ringfence is off, and new pods do not wait.
  - apiGroups: [""]
    resources: [services]
    resourceNames: [{{ include "ringfence.name" . }}-off]
    verbs: [list, watch]
  {{- end }}
  {{- if not .Values.webhook.certManager.enabled }}
  # The replicas remove the certificates of deleted pods from the caBundle.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "ringfence.webhook.metadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "ringfence.webhook.service-account" . }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
{{- end }}
{{- end }}
