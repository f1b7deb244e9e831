{{- if and (include "ringfence.has-webhook" .) .Values.webhook.certManager.enabled }}
{{- $name := include "ringfence.webhook.name" . }}
{{- $metadata := include "ringfence.webhook.metadata" . | fromYaml }}
{{- $issuer := .Values.webhook.certManager.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  secretName: {{ include "ringfence.webhook.secret" . }}
  dnsNames: [{{ include "ringfence.webhook.host" . }}]
  usages: [digital signature, key encipherment, server auth]
  issuerRef: {{- $issuer | default (dict "name" $name) | toYaml | nindent 4 }}
{{- if not $issuer }}
---
# A renewed certificate reaches the replicas a minute late. With a CA that outlasts it, the API server trusts both the old and the new one.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  ca: { secretName: {{ $name }}-ca }
{{- $_ := set $metadata "name" (printf "%s-ca" $name) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  isCA: true
  commonName: ringfence-webhook-ca
  secretName: {{ $name }}-ca
  duration: 87600h
  privateKey: { rotationPolicy: Never }
  issuerRef: { name: {{ $name }}-ca }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  selfSigned: {}
{{- end }}
{{- end }}
