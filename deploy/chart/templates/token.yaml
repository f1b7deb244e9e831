{{- if and (include "ringfence.has-gateway" .) (not .Values.writeToken.secret) }}
{{- $key := .Values.writeToken.key }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "ringfence.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
{{- if and (include "ringfence.creates-rbac" .) (not (include "ringfence.has-cluster" .)) }}
  annotations:
    # A random token would differ in every render, so the gateways generate it.
    ringfence.dev/generate-token: "true"
{{- else }}
{{- $old := lookup "v1" "Secret" .Release.Namespace (include "ringfence.name" .) }}
data:
  {{ $key }}: {{ dig "data" $key (randAlphaNum 48 | b64enc) $old }}
{{- end }}
{{- end }}
{{- if and (include "ringfence.has-gateway" .) (include "ringfence.creates-rbac" .) }}
---
# The gateways watch this one Secret, so that all of them switch to a new token at the same time.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ringfence.name" . }}-token
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ .Values.writeToken.secret | default (include "ringfence.name" .) | quote }}]
    verbs: [list, watch{{ if not .Values.writeToken.secret }}, patch{{ end }}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "ringfence.name" . }}-token
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "ringfence.name" . }}-token
subjects:
  - kind: ServiceAccount
    name: {{ include "ringfence.service-account" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
