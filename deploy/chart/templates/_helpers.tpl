{{/* The installation's name, used for its objects and for its pods' instance label. */}}
{{- define "ringfence.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "ringfence.selector" -}}
app.kubernetes.io/name: ringfence
app.kubernetes.io/instance: {{ include "ringfence.name" . }}
{{- end }}

{{- define "ringfence.own-labels" -}}
{{ include "ringfence.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The labels of an object. Never use them in a selector: a selector is immutable, and commonLabels can change. */}}
{{- define "ringfence.labels" -}}
{{ include "ringfence.own-labels" . }}
{{- include "ringfence.common-labels" . }}
{{- end }}

{{/* Appends commonLabels to a list of labels. Pods get them too, so the restrictions on podLabels apply. */}}
{{- define "ringfence.common-labels" -}}
{{- with .Values.commonLabels }}
{{- $_ := include "ringfence.pod-labels" $ }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Empty if the chart is rendered without a cluster, as by `helm template` and Argo CD. */}}
{{- define "ringfence.has-cluster" -}}
{{ if lookup "v1" "Namespace" "" "default" }}true{{ end }}
{{- end }}

{{/*
Whether to render the uninstall hook. Without a cluster, the output may go to `kubectl apply`, which would run the hook at once.
The hook needs an account of its own, because Helm has deleted the gateways' account by then.
*/}}
{{- define "ringfence.has-hook" -}}
{{ if and (include "ringfence.has-gateway" .) (include "ringfence.has-cluster" .) (include "ringfence.creates-rbac" .) (include "ringfence.creates-service-accounts" .) }}true{{ end }}
{{- end }}

{{/* The metadata of the uninstall hook's objects, apart from the Job. */}}
{{- define "ringfence.hook-metadata" -}}
name: {{ include "ringfence.name" . }}-uninstall
labels: {{- include "ringfence.hook-labels" . | nindent 2 }}
  {{- include "ringfence.common-labels" . | nindent 2 }}
annotations:
  helm.sh/hook: post-delete
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{- define "ringfence.hook-labels" -}}
app.kubernetes.io/name: ringfence-remover
app.kubernetes.io/instance: {{ include "ringfence.name" . }}
{{- end }}

{{/* Empty with gateway.enabled=false. */}}
{{- define "ringfence.has-gateway" -}}
{{ if dig "enabled" true .Values.gateway }}true{{ end }}
{{- end }}

{{/* The gateways' ServiceAccount. */}}
{{- define "ringfence.service-account" -}}
{{ (default dict .Values.serviceAccount).name | default (include "ringfence.name" .) }}
{{- end }}

{{/* Empty with serviceAccount.create=false. */}}
{{- define "ringfence.creates-service-accounts" -}}
{{ if dig "create" true (default dict .Values.serviceAccount) }}true{{ end }}
{{- end }}

{{/* Empty with rbac.create=false. */}}
{{- define "ringfence.creates-rbac" -}}
{{ if dig "create" true (default dict .Values.rbac) }}true{{ end }}
{{- end }}

{{/* The DaemonSet's rollingUpdate. A strategy that leaves a node without a gateway during an update is rejected. */}}
{{- define "ringfence.rolling-update" -}}
{{- $strategy := default dict .Values.updateStrategy }}
{{- $surge := dig "rollingUpdate" "maxSurge" "10%" $strategy }}
{{- $why := "otherwise a node's old gateway stops before the new one runs, which can cut off its members. To update one node at a time, set updateStrategy.rollingUpdate.maxSurge=1" }}
{{- if ne (dig "type" "RollingUpdate" $strategy) "RollingUpdate" }}
  {{- fail (print "updateStrategy.type must be RollingUpdate: " $why) }}
{{- else if not (regexMatch "^0+%?$" (dig "rollingUpdate" "maxUnavailable" 0 $strategy | toString)) }}
  {{- fail (print "updateStrategy.rollingUpdate.maxUnavailable must be 0: " $why) }}
{{- else if regexMatch "^0+%?$" (toString $surge) }}
  {{- fail (print "updateStrategy.rollingUpdate.maxSurge must be greater than 0: " $why) }}
{{- end -}}
{ maxSurge: {{ $surge }}, maxUnavailable: 0 }
{{- end }}

{{/* Ringfence's configuration file. Ringfence expands the variables from its environment. */}}
{{- define "ringfence.config" -}}
{{- $admin := dict "address" "[::]:9746" "writeToken" "${RINGFENCE_TOKEN:-}" }}
{{- $gateway := omit .Values.gateway "enabled" "stage" }}
{{- with include "ringfence.stage" . }}{{ $_ := set $gateway "stage" . }}{{ end }}
{{- dict "gateway" $gateway "log" .Values.log "admin" $admin "stateFile" "/var/lib/ringfence/state.json" | toYaml }}
{{- end }}

{{/* global.imageRegistry is ignored on purpose: it would change the image of existing installations below a parent chart that sets it. */}}
{{- define "ringfence.image" -}}
{{ with .Values.image.registry }}{{ trimSuffix "/" . }}/{{ end -}}
{{ .Values.image.repository }}{{ with .Values.image.digest }}@{{ . }}{{ else }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ end }}
{{- end }}

{{- define "ringfence.container" -}}
image: {{ include "ringfence.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "ringfence.token" -}}
- name: RINGFENCE_TOKEN
  valueFrom:
    secretKeyRef:
      name: {{ .Values.writeToken.secret | default (include "ringfence.name" .) | quote }}
      key: {{ .Values.writeToken.key | quote }}
      optional: true
{{- end }}

{{- define "ringfence.pod" -}}
{{- with .Values.imagePullSecrets -}}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{ end -}}
nodeSelector: {{- toYaml .Values.nodeSelector | nindent 2 }}
securityContext:
  seccompProfile: { type: RuntimeDefault }
  # Makes the files of a mounted Secret readable, whatever their mode.
  fsGroup: 7946
{{- end }}

{{/* Empty if priorityClassName is set, even to "". */}}
{{- define "ringfence.has-own-class" -}}
{{ if not (kindIs "string" .Values.priorityClassName) }}true{{ end }}
{{- end }}

{{- define "ringfence.priority-class" -}}
{{ if include "ringfence.has-own-class" . }}gateways-of-{{ include "ringfence.name" . }}{{ else }}{{ .Values.priorityClassName }}{{ end }}
{{- end }}

{{/* Schedules a pod on every node that may have members. */}}
{{- define "ringfence.everywhere" -}}
{{ include "ringfence.pod" . }}
priorityClassName: {{ include "ringfence.priority-class" . | quote }}
tolerations: {{- toYaml .Values.tolerations | nindent 2 }}
{{- end }}

{{- define "ringfence.rights" -}}
# The nftables rules in the pods do not intercept this user's traffic.
runAsUser: 7946
runAsGroup: 7946
readOnlyRootFilesystem: true
# The non-root user gets its capabilities from file capabilities in the image.
allowPrivilegeEscalation: true
# SYS_ADMIN enters the network namespaces of pods, NET_RAW opens the fences' sockets there, NET_ADMIN installs the nftables rules, and DAC_READ_SEARCH reads the
# CNI results.
capabilities: { drop: [ALL], add: [SYS_ADMIN, NET_RAW, NET_ADMIN, DAC_READ_SEARCH] }
{{ include "ringfence.selinux" . }}
{{- end }}

{{- define "ringfence.selinux" -}}
# With SELinux, the default container type cannot use the node's directories or enter the namespaces of pods.
seLinuxOptions: { type: spc_t }
{{- end }}

{{/* Empty unless the cluster is OpenShift. */}}
{{- define "ringfence.is-openshift" -}}
{{ if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}true{{ end }}
{{- end }}

{{- define "ringfence.no-rights" -}}
runAsUser: 7946
runAsGroup: 7946
readOnlyRootFilesystem: true
allowPrivilegeEscalation: false
capabilities: { drop: [ALL] }
{{- end }}

{{/* With mount propagation, the network namespaces of pods that start later are visible too. */}}
{{- define "ringfence.netns-mount" -}}
- { name: netns, mountPath: /run/netns, readOnly: true, mountPropagation: HostToContainer }
{{- end }}

{{/* containerd and CRI-O use /var/run/netns. That is usually the same directory as /run/netns, but not on k3d. */}}
{{- define "ringfence.netns-host-path" -}}
{{ .Values.netnsDir | default "/var/run/netns" }}
{{- end }}

{{- define "ringfence.netns-volume" -}}
# containerd creates this directory for the first pod without hostNetwork, which may be this pod.
- name: netns
  hostPath: { path: {{ include "ringfence.netns-host-path" . | quote }}, type: DirectoryOrCreate }
{{- end }}

{{- define "ringfence.state-volume" -}}
- name: state
  hostPath: { path: /var/lib/ringfence, type: DirectoryOrCreate }
{{- end }}
