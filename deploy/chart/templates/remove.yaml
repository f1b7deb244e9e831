{{- if include "ringfence.has-hook" . }}
{{- /* Running gateways remove their own nftables rules. This hook cleans up after the others: src/commands/cli/removal. */}}
{{- $name := print (include "ringfence.name" .) "-uninstall" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- print (include "ringfence.hook-labels" .) (include "ringfence.common-labels" .) | nindent 4 }}
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  backoffLimit: 0
  # Fails before Helm's default timeout, even if the image cannot be pulled. A failed Job keeps its log for an hour.
  activeDeadlineSeconds: 280
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {{- include "ringfence.hook-labels" . | nindent 8 }}
        {{- include "ringfence.pod-labels" . | nindent 8 }}
      annotations: {{- include "ringfence.pod-annotations" . | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      {{- include "ringfence.pod" . | nindent 6 }}
      affinity:
        nodeAffinity: {{- include "ringfence.node-affinity" . | nindent 10 }}
      # Do not run on a node that is down.
      tolerations: [{ operator: Exists, effect: NoSchedule }]
      containers:
        - name: uninstall
          {{- include "ringfence.container" . | nindent 10 }}
          args: [uninstall-hook]
          env:
            - { name: NAMESPACE, value: {{ .Release.Namespace | quote }} }
            - { name: NAME, value: {{ include "ringfence.name" . | quote }} }
            - { name: IMAGE, value: {{ include "ringfence.image" . | quote }} }
            - { name: NETNS_DIR, value: {{ include "ringfence.netns-host-path" . | quote }} }
            - { name: PULL_SECRETS, value: "{{ range .Values.imagePullSecrets }}{{ .name }} {{ end }}" }
          securityContext: {{- include "ringfence.no-rights" . | nindent 12 }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "ringfence.hook-metadata" . | nindent 2 }}
  namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{- include "ringfence.hook-metadata" . | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [nodes, pods], verbs: [list] }
  # To leave other installations alone.
  - { apiGroups: [""], resources: [services], verbs: [get] }
  - { apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get] }
  - { apiGroups: [ringfence.dev], resources: [gossiprings], verbs: [list, delete] }
  - { apiGroups: [ringfence.dev], resources: [gossiprings/status], verbs: [update] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "ringfence.hook-metadata" . | nindent 2 }}
  namespace: {{ .Release.Namespace }}
rules:
  - { apiGroups: [""], resources: [pods], verbs: [create, delete] }
  - { apiGroups: [""], resources: [services], resourceNames: ["{{ include "ringfence.name" . }}-off"], verbs: [delete] }
  {{- if include "ringfence.is-openshift" . }}
  - { apiGroups: [security.openshift.io], resources: [securitycontextconstraints], resourceNames: [privileged], verbs: [use] }
  {{- end }}
{{- range $kind := list "ClusterRole" "Role" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: {{- include "ringfence.hook-metadata" $ | nindent 2 }}
  {{- if eq $kind "Role" }}
  namespace: {{ $.Release.Namespace }}
  {{- end }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ quote $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ quote $name }}, namespace: {{ quote $.Release.Namespace }} }
{{- end }}
{{- end }}
