{{- if include "ringfence.has-gateway" . }}
{{- /* Before `helm uninstall` deletes the gateways, one Job runs before remover.yaml and one after it. src/commands/cli/uninstall describes them. */}}
{{- $gate := include "ringfence.remove-gate" . }}
{{- range $job := list (dict "step" "remove" "name" "remover" "weight" "2") (dict "step" "lower" "name" "lower" "weight" "0") }}
{{- with $ }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ringfence.name" . }}-{{ $job.name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- print (include "ringfence.remover" .) (include "ringfence.common-labels" .) | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-weight: {{ quote $job.weight }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "ringfence.hook-selector" . | nindent 8 }}
        {{- include "ringfence.pod-labels" . | nindent 8 }}
      annotations: {{- include "ringfence.pod-annotations" . | nindent 8 }}
    spec:
      serviceAccountName: {{ include "ringfence.service-account" . }}
      restartPolicy: Never
      {{- include "ringfence.pod" . | nindent 6 }}
      affinity:
        nodeAffinity: {{- include "ringfence.node-affinity" . | nindent 10 }}
      {{- if include "ringfence.has-own-class" . }}
      priorityClassName: {{ include "ringfence.priority-class" . }}
      {{- end }}
      # Do not run on a node that is down.
      tolerations: [{ operator: Exists, effect: NoSchedule }]
      containers:
        - name: {{ $job.step }}
          {{- include "ringfence.container" . | nindent 10 }}
          command: [sh, -c]
          args:
            - |
              {{- if and $gate (eq $job.step "remove") }}
              sleep 10; {{ include "ringfence.remove-gate.wait" . }}
              {{- end }}
              if ringfence help uninstall-hook >/dev/null 2>&1; then
                ringfence uninstall-hook "$STEP" && exit
              else
                node --input-type=module --eval "$EARLIER_HOOK" && exit
              fi
              echo "To try again: helm uninstall $RELEASE -n $NAMESPACE"
              echo "Before you change values with helm upgrade, or to keep Ringfence: helm rollback $RELEASE {{ .Release.Revision }} -n $NAMESPACE"
              exit 1
          env:
            - { name: NODE_EXTRA_CA_CERTS, value: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt }
            - { name: STEP, value: {{ $job.step }} }
            - { name: NAMESPACE, value: {{ .Release.Namespace | quote }} }
            - { name: RELEASE, value: {{ .Release.Name | quote }} }
            - { name: NAME, value: {{ include "ringfence.name" . | quote }} }
            - { name: IMAGE, value: {{ include "ringfence.image" . | quote }} }
            {{- with .Values.netnsDir }}
            - { name: NETNS_DIR, value: {{ quote . }} }
            {{- end }}
            - { name: SECONDS, value: "120" }
            - { name: EARLIER_HOOK, value: {{ .Files.Get "files/uninstall-hook.mjs" | toJson }} }
            {{- with $gate }}
            - { name: GATE, value: {{ quote . }} }
            {{- end }}
            {{- include "ringfence.token" . | nindent 12 }}
          securityContext: {{- include "ringfence.no-rights" . | nindent 12 }}
      {{- if and $gate (eq $job.step "remove") }}
          volumeMounts: {{- include "ringfence.remove-gate.mount" . | nindent 12 }}
      volumes: {{- include "ringfence.remove-gate.volume" . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
