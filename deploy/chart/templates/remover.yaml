{{- if include "ringfence.has-gateway" . }}
{{- $gate := include "ringfence.remove-gate" . }}
# The nftables rules in the pods outlive the gateways, and would block new members. So before `helm uninstall` deletes the gateways, a pod on each node removes
# the rules, even if no gateway runs there. You can also apply this file alone, for rules that deleted gateways have left behind (docs/operate/remove.md).
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "ringfence.name" . }}-remover
  namespace: {{ .Release.Namespace }}
  labels: {{- print (include "ringfence.remover" .) (include "ringfence.common-labels" .) | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  selector:
    matchLabels: {{- include "ringfence.remover" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ringfence.remover" . | nindent 8 }}
        {{- include "ringfence.pod-labels" . | nindent 8 }}
      annotations: {{- include "ringfence.pod-annotations" . | nindent 8 }}
    spec:
      {{- include "ringfence.everywhere" . | nindent 6 }}
      affinity:
        nodeAffinity: {{- include "ringfence.node-affinity" . | nindent 10 }}
      {{- if include "ringfence.is-openshift" . }}
      serviceAccountName: {{ include "ringfence.service-account" . }}
      {{- end }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 0
      initContainers:
        - name: remove
          {{- include "ringfence.container" . | nindent 10 }}
          # In the meantime, the last Job tells running gateways to release all pods at once.
          # The saved stages are removed with the rules, even if no gateway runs, so a later installation starts at observe.
          command:
            - sh
            - -c
            - |
              sleep 10
              {{- if $gate }}
              {{ include "ringfence.remove-gate.wait" . }}
              {{- end }}
              rm -f /var/lib/ringfence/state.json /var/lib/ringfence/state.json.pods
              exec ringfence gateway --remove
          securityContext: {{- include "ringfence.rights" . | nindent 12 }}
          volumeMounts:
            - { name: state, mountPath: /var/lib/ringfence }
            {{- include "ringfence.netns-mount" . | nindent 12 }}
            {{- if $gate }}
            {{- include "ringfence.remove-gate.mount" . | nindent 12 }}
            {{- end }}
      containers:
        # When this container is running, the node's rules have been removed.
        - name: done
          {{- include "ringfence.container" . | nindent 10 }}
          command: [sleep, infinity]
          securityContext: {{- include "ringfence.no-rights" . | nindent 12 }}
      volumes:
        {{- include "ringfence.state-volume" . | nindent 8 }}
        {{- include "ringfence.netns-volume" . | nindent 8 }}
        {{- if $gate }}
        {{- include "ringfence.remove-gate.volume" . | nindent 8 }}
        {{- end }}
{{- end }}
