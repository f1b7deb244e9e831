{{- if (include "ringfence.has-webhook" .) }}
{{- if lt (regexFind "[0-9]+" .Capabilities.KubeVersion.Minor | int) 28 }}
{{- fail "the webhook needs Kubernetes 1.28 or newer: an older API server ignores matchConditions, and every pod of the cluster would depend on the webhook. Use `ringfence inject`, or pass --kube-version to `helm template`" }}
{{- end }}
{{- $webhook := .Values.webhook }}
{{- $name := include "ringfence.webhook.name" . }}
{{- /*
The replicas write the caBundle, or cert-manager does. The exception is an upgrade from a chart that kept the certificate in a Secret:
its replicas serve that certificate until they are replaced, so Helm must not remove its CA.
*/}}
{{- $bundle := "" }}
{{- if not $webhook.certManager.enabled }}
  {{- $bundle = dig "data" "ca.crt" "" (lookup "v1" "Secret" .Release.Namespace (print $name "-tls")) }}
{{- end }}
{{- $isAnnotated := "has(object.metadata.annotations) && 'ringfence.dev/inject' in object.metadata.annotations" }}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ $name }}
  labels: {{- include "ringfence.webhook.labels" . | nindent 4 }}
  annotations:
    # Otherwise AKS edits each namespaceSelector, and the next server-side apply fails with a conflict.
    admissions.enforcer/disabled: "true"
  {{- if $webhook.certManager.enabled }}
    cert-manager.io/inject-ca-from: {{ .Release.Namespace }}/{{ $name }}
  {{- else if $bundle }}
    # Flux must not undo the replicas' changes to the caBundle.
    helm.toolkit.fluxcd.io/driftDetection: disabled
  {{- end }}
webhooks:
  {{- /* One entry for each way to opt in. The API server does the selecting, so that no other pod depends on the webhook. */}}
  {{- range $optIn := ternary (list "namespace" "pod") list $webhook.enabled }}
  - name: {{ $optIn }}.inject.ringfence.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    # A later webhook may add a gossip port, or the proxy of a mesh.
    reinvocationPolicy: IfNeeded
    failurePolicy: {{ $webhook.failurePolicy }}
    timeoutSeconds: 10
    clientConfig:
      service: { name: {{ $name }}, namespace: {{ $.Release.Namespace | quote }}, path: /inject }
      {{- with $bundle }}
      caBundle: {{ . }}
      {{- end }}
    rules:
      - { apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced }
    namespaceSelector:
      matchExpressions:
        - { key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease] }
        - { key: ringfence.dev/inject, operator: {{ ternary "In" "NotIn" (eq $optIn "namespace") }}, values: [enabled, "on", "true"] }
    # The webhook must be able to start while it is down.
    objectSelector:
      matchExpressions:
        - { key: app.kubernetes.io/name, operator: NotIn, values: [ringfence, ringfence-webhook, ringfence-remover] }
    matchConditions:
      - name: not-opted-out
        expression: "!({{ $isAnnotated }} && object.metadata.annotations['ringfence.dev/inject'] in ['disabled', 'off', 'false'])"
      {{- if eq $optIn "pod" }}
      - name: annotated
        expression: {{ quote $isAnnotated }}
      {{- end }}
  {{- end }}
  {{- $awaitGateway := include "ringfence.await-gateway" . }}
  {{- if ne $awaitGateway "false" }}
  {{- if not (include "ringfence.has-gateway" .) }}
  {{- fail "webhook.awaitGateway needs gateways, but gateway.enabled is false" }}
  {{- end }}
  # This entry comes after those, because a pod that got a sidecar above has no gateway to wait for. Its failure never blocks a pod.
  - name: await-gateway.ringfence.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 3
    clientConfig:
      service: { name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}, path: /await-gateway{{ if eq $awaitGateway "auto" }}/auto{{ end }} }
      {{- with $bundle }}
      caBundle: {{ . }}
      {{- end }}
    rules:
      - { apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced }
    namespaceSelector:
      matchExpressions:
        - { key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease] }
        {{- $namespaces := .Values.gateway.namespaces }}
        {{- if and $namespaces (not (contains "${" (toJson $namespaces))) }}
        - { key: kubernetes.io/metadata.name, operator: In, values: {{ toJson $namespaces }} }
        {{- end }}
    objectSelector:
      matchExpressions:
        - { key: app.kubernetes.io/name, operator: NotIn, values: [ringfence, ringfence-webhook, ringfence-remover] }
    matchConditions:
      - name: may-be-member
        expression: {{ include "ringfence.webhook.may-be-member" . | quote }}
      {{- if and .Values.imagePullSecrets (eq $awaitGateway "true") }}
      # A pod that cannot pull the init container's image would never start. With `auto`, the webhook applies a stricter rule.
      - name: may-pull
        expression: {{ include "ringfence.webhook.may-pull" . | quote }}
      {{- end }}
  {{- end }}
  {{- if include "ringfence.has-gateway" . }}
  # The leader gateway creates an Event with this label as a dry run, to learn whether the API server can reach the webhook.
  - name: probe.ringfence.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    timeoutSeconds: 3
    clientConfig:
      service: { name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}, path: /await-gateway }
      {{- with $bundle }}
      caBundle: {{ . }}
      {{- end }}
    rules:
      - { apiGroups: [""], apiVersions: [v1], resources: [events], operations: [CREATE], scope: Namespaced }
    namespaceSelector:
      matchExpressions:
        - { key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease] }
        - { key: kubernetes.io/metadata.name, operator: In, values: [{{ .Release.Namespace | quote }}] }
    objectSelector:
      matchLabels: { ringfence.dev/webhook-probe: {{ include "ringfence.name" . | quote }} }
  {{- end }}
{{- end }}
