{{- if and (include "ringfence.has-gateway" .) (include "ringfence.has-own-class" .) }}
{{- /*
Gateways in this class are not critical pods:
- A `system-` pod can preempt a gateway.
- The kubelet can evict a gateway under memory or disk pressure, and starts no new one during disk pressure.
- A graceful node shutdown stops the gateway together with the members.
- If a gateway's pod is deleted, another Pending pod can take its capacity first.
- Kubernetes deletes an old gateway that becomes unready while its successor is Pending.
*/}}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: {{ include "ringfence.priority-class" . }}
  labels: {{- include "ringfence.labels" . | nindent 4 }}
description: Ringfence's gateways are scheduled before other pods, but never preempt a running pod.
# The highest value that Kubernetes allows. Only pods of the system- classes can preempt a gateway.
value: 1000000000
preemptionPolicy: Never
{{- end }}
