{{- if ne (include "ringfence.await-gateway" .) "false" }}
# A pod waits for its fence as long as this Service's name resolves. Nothing connects to it.
# It needs a cluster IP, because a headless Service without endpoints has no DNS record.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ringfence.name" . }}-await
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
spec:
  ports:
    - { name: unused, port: 9 }
{{- end }}
