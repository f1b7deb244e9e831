{{- if and (include "ringfence.has-gateway" .) .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ringfence.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "ringfence.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: admin }]
      {{- with .Values.networkPolicy.from }}
      from:
        {{- toYaml . | nindent 8 }}
        # The other gateways.
        - podSelector: { matchLabels: { app.kubernetes.io/instance: {{ include "ringfence.name" $ }} } }
      {{- end }}
{{- end }}
