{{- if and (include "ringfence.has-gateway" .) (include "ringfence.remove-gate" .) }}
{{- $hook := dict "helm.sh/hook" "pre-delete" "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
# Argo CD starts all uninstall hooks at once, and ignores their weights. The hooks that remove the nftables rules therefore wait
# until the Job that lowers the stages has deleted the key `closed`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ringfence.remove-gate" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
data:
  closed: "true"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ringfence.remove-gate" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ include "ringfence.remove-gate" . | quote }}]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "ringfence.remove-gate" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "ringfence.remove-gate" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "ringfence.service-account" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
