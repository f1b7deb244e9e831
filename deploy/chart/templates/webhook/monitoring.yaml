{{- if and (include "ringfence.has-webhook" .) .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "ringfence.webhook.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (dict) .Values.podMonitor.labels (include "ringfence.webhook.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "ringfence.webhook.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - { port: admin, interval: {{ .Values.podMonitor.interval }} }
{{- end }}

{{- if and (include "ringfence.has-webhook" .) .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "ringfence.webhook.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "ringfence.webhook.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Open to everyone, because no selector can match the API server.
    - ports: [{ port: https }]
    - ports: [{ port: admin }]
      {{- with .Values.networkPolicy.from }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
