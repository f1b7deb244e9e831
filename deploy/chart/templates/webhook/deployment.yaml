{{- if (include "ringfence.has-webhook" .) }}
{{- $webhook := .Values.webhook }}
{{- $hasGateway := include "ringfence.has-gateway" . }}
{{- $awaitGateway := include "ringfence.await-gateway" . }}
{{- $isAuto := eq $awaitGateway "auto" }}
{{- /* The chart installs this webhook without being asked, so it must fit on full nodes, and must not take a gateway's capacity. */}}
{{- $isOptional := and $isAuto (not $webhook.enabled) }}
{{- $requests := dict "cpu" "20m" "memory" "96Mi" }}
{{- $nodeSelector := $webhook.nodeSelector }}
{{- if $isOptional }}
  {{- /* A LimitRange may reject requests of 0. */}}
  {{- if not (lookup "v1" "LimitRange" .Release.Namespace "").items }}{{ $requests = dict "cpu" "0" "memory" "0" }}{{ end }}
  {{- /* The image may have been built for only one architecture. */}}
  {{- $nodeSelector = merge (dict) (default dict $nodeSelector) (pick (default dict .Values.nodeSelector) "kubernetes.io/arch") }}
{{- end }}
{{- $awaitTimeout := $webhook.awaitTimeout }}
{{- /* On a node that never gets a gateway, a pod would wait for ever. */}}
{{- if include "ringfence.node-restriction" . }}{{ $awaitTimeout = $awaitTimeout | default "10m" }}{{ end }}
{{- /* The pull secrets that a pod must list in order to wait. */}}
{{- $pullSecrets := list }}
{{- if or $isAuto (ge (regexFind "[0-9]+" .Capabilities.KubeVersion.Minor | int) 35) }}
  {{- range .Values.imagePullSecrets }}{{ $pullSecrets = append $pullSecrets .name }}{{ end }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "ringfence.webhook.metadata" . | nindent 2 }}
spec:
  replicas: {{ $webhook.replicas }}
  selector:
    matchLabels: {{- include "ringfence.webhook.selector" . | nindent 6 }}
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  template:
    metadata:
      labels: {{- include "ringfence.webhook.labels" . | nindent 8 }}
      {{- if $hasGateway }}
      annotations:
        checksum/config: {{ include "ringfence.restart-checksum" . }}
        # The leader gateway reads these, to report which pods would not wait for their fences.
        ringfence.dev/await-gateway: {{ quote $awaitGateway }}
        ringfence.dev/injects-sidecars: {{ quote $webhook.enabled }}
        {{- with $pullSecrets }}
        ringfence.dev/pull-secrets: {{ join "," . | quote }}
        {{- end }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "ringfence.webhook.service-account" . }}
      imagePullSecrets: {{- toYaml .Values.imagePullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml $nodeSelector | nindent 8 }}
      tolerations: {{- include "ringfence.webhook.tolerations" . | nindent 8 }}
      priorityClassName: {{ $webhook.priorityClassName | quote }}
      securityContext:
        runAsNonRoot: true
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "ringfence.webhook.selector" . | nindent 14 }}
      containers:
        - name: webhook
          {{- include "ringfence.container" . | nindent 10 }}
          args:
            - webhook
            - --listen=[::]:{{ $webhook.port }}
            - --admin-address=[::]:9746
            {{- if $webhook.certManager.enabled }}
            - --cert-file=/run/ringfence/tls/tls.crt
            - --key-file=/run/ringfence/tls/tls.key
            {{- else }}
            - --registration={{ include "ringfence.webhook.name" . }}
            {{- end }}
            - --unfit={{ $webhook.unfit }}
            {{- if $webhook.plainContainer }}
            - --plain-container
            {{- end }}
            {{- if $webhook.netAdmin }}
            - --net-admin
            {{- end }}
            {{- if $webhook.admitPods }}
            - --admit-pods
            {{- end }}
            {{- range $name, $value := .Values.log }}
            - --log-{{ $name }}={{ $value }}
            {{- end }}
            {{- if $hasGateway }}
            - --gateway-config=/run/ringfence/gateway/ringfence.yaml
            {{- end }}
          env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # The image of the containers that the webhook adds to pods.
            - { name: RINGFENCE_IMAGE, value: {{ include "ringfence.image" . | quote }} }
            {{- if $hasGateway }}
            # The webhook also derives the name of the off switch from this.
            - { name: RINGFENCE_AWAIT_SERVICE, value: "{{ include "ringfence.name" . }}-await.{{ .Release.Namespace }}.svc" }
            {{- end }}
            {{- with $awaitTimeout }}
            - { name: RINGFENCE_AWAIT_TIMEOUT, value: {{ quote . }} }
            {{- end }}
            {{- with $pullSecrets }}
            - { name: RINGFENCE_IMAGE_PULL_SECRETS, value: {{ join "," . | quote }} }
            {{- end }}
            {{- with .Values.extraEnv }}
            # The gateways' settings, which the webhook reads too, may use these variables.
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: https, containerPort: {{ $webhook.port }} }
            - { name: admin, containerPort: 9746 }
          livenessProbe:
            httpGet: { path: /healthz, port: admin }
            timeoutSeconds: 3
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 5
            timeoutSeconds: 3
          resources: {{- mergeOverwrite (dict "requests" $requests) $webhook.resources | toYaml | nindent 12 }}
          securityContext: {{- include "ringfence.no-rights" . | nindent 12 }}
          volumeMounts:
            {{- if $webhook.certManager.enabled }}
            - { name: tls, mountPath: /run/ringfence/tls, readOnly: true }
            {{- end }}
            {{- if $hasGateway }}
            - { name: gateway, mountPath: /run/ringfence/gateway, readOnly: true }
            {{- end }}
      volumes:
        {{- if $webhook.certManager.enabled }}
        - name: tls
          secret: { secretName: {{ include "ringfence.webhook.secret" . }} }
        {{- end }}
        {{- if $hasGateway }}
        - name: gateway
          configMap: { name: {{ include "ringfence.name" . | quote }} }
        {{- end }}
---
apiVersion: v1
kind: Service
metadata: {{- include "ringfence.webhook.metadata" . | nindent 2 }}
spec:
  selector: {{- include "ringfence.webhook.selector" . | nindent 4 }}
  ports:
    - { name: https, port: 443, targetPort: https }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "ringfence.webhook.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  # A replica that is not ready must not block the drain of its node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "ringfence.webhook.selector" . | nindent 6 }}
{{- end }}
