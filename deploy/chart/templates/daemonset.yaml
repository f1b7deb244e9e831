{{- if include "ringfence.has-gateway" . }}
{{- include "ringfence.check-extras" . }}
{{- /*
The default AppArmor profiles of containerd and CRI-O deny mounts, writes under /proc/sys, and tracing other profiles,
so a gateway must do none of these.
*/}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "ringfence.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "ringfence.selector" . | nindent 6 }}
  # The new gateway opens the same ports in the same pods before the old one stops, so no gossip is lost. A percentage is rounded up, so an
  # update takes about ten rounds at most, in any cluster. If the new gateway cannot be scheduled, the old one stays and the update waits.
  updateStrategy:
    rollingUpdate: {{ include "ringfence.rolling-update" . }}
  {{- with .Values.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  template:
    metadata:
      labels: {{- include "ringfence.own-labels" . | nindent 8 }}
        # Gateways detect an upgrade or a rollback from gateway pods that lack these labels, or have a lower number.
        ringfence.dev/finds-members: "true"
        ringfence.dev/known-apps: "2"
        {{- include "ringfence.pod-labels" . | nindent 8 }}
      annotations: {{- include "ringfence.pod-annotations" . | nindent 8 }}
        kubectl.kubernetes.io/default-container: gateway
        checksum/config: {{ include "ringfence.restart-checksum" . }}
    spec:
      serviceAccountName: {{ include "ringfence.service-account" . }}
      {{- include "ringfence.everywhere" . | nindent 6 }}
      affinity:
        nodeAffinity: {{- include "ringfence.node-affinity" . | nindent 10 }}
        {{- with omit (default dict .Values.affinity) "nodeAffinity" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      initContainers:
        # The kubelet creates the directory with root as its owner.
        - name: state
          {{- include "ringfence.container" . | nindent 10 }}
          command: [chown, "7946:7946", /var/lib/ringfence]
          securityContext:
            runAsUser: 0
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL], add: [CHOWN] }
            {{- include "ringfence.selinux" . | nindent 12 }}
          volumeMounts:
            - { name: state, mountPath: /var/lib/ringfence }
      containers:
        - name: gateway
          {{- include "ringfence.container" . | nindent 10 }}
          # `kubectl exec` joins the current network namespace of PID 1. The gateway keeps entering those of the members, so it must not be PID 1.
          # `timeout 0` has no time limit: it only starts the image's entrypoint, and forwards signals and the exit code.
          command: [timeout, --foreground, "0", node, --max-semi-space-size=4, --v8-pool-size=1, /opt/ringfence/dist/ringfence.js]
          args: [gateway, -c, /etc/ringfence/ringfence.yaml]
          env:
            - name: NODE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            {{- include "ringfence.token" . | nindent 12 }}
            # The gateway watches this Secret, and keeps the valid tokens in a file for commands that `kubectl exec` runs.
            - { name: TOKEN_SECRET_NAME, value: {{ .Values.writeToken.secret | default (include "ringfence.name" .) | quote }} }
            - { name: TOKEN_SECRET_KEY, value: {{ .Values.writeToken.key | quote }} }
            - { name: GATEWAY_TOKENS_FILE, value: /run/ringfence-tokens/valid }
            # The name of the Lease for leader election.
            - { name: RELEASE_NAME, value: {{ include "ringfence.name" . | quote }} }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: admin, containerPort: 9746 }
          livenessProbe:
            httpGet: { path: /healthz, port: admin }
            timeoutSeconds: 3
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            timeoutSeconds: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "ringfence.rights" . | nindent 12 }}
          volumeMounts:
            - { name: config, mountPath: /etc/ringfence, readOnly: true }
            - { name: state, mountPath: /var/lib/ringfence }
            {{- include "ringfence.netns-mount" . | nindent 12 }}
            - { name: cni-results, mountPath: /var/lib/cni/results, readOnly: true }
            - { name: tokens, mountPath: /run/ringfence-tokens }
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: { name: {{ include "ringfence.name" . | quote }} }
        {{- include "ringfence.state-volume" . | nindent 8 }}
        {{- include "ringfence.netns-volume" . | nindent 8 }}
        - name: cni-results
          hostPath: { path: /var/lib/cni/results, type: DirectoryOrCreate }
        - name: tokens
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
