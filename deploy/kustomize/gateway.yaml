# Made of deploy/chart by `npm run kustomize`.
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: gateways-of-ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.2.0"
description: Ringfence's gateways get free room before other pods, and never take it from a running pod.
# The highest value that Kubernetes allows. Only pods of the system- classes can preempt a gateway.
value: 1000000000
preemptionPolicy: Never
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ringfence
  namespace: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.2.0"
---
# Made by `npm run docs`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gossiprings.ringfence.dev
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  group: ringfence.dev
  scope: Namespaced
  names:
    kind: GossipRing
    plural: gossiprings
    singular: gossipring
    shortNames:
      - gring
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: App
          type: string
          jsonPath: .status.app
        - name: Members
          type: integer
          jsonPath: .status.members
        - name: Fenced
          type: integer
          jsonPath: .status.fenced
        - name: Stage
          type: string
          jsonPath: .status.stage
        - name: Foreign
          type: integer
          jsonPath: .status.foreign
        - name: Verdict
          type: string
          jsonPath: .status.verdict
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Goal
          type: string
          jsonPath: .status.goal
          priority: 1
        - name: Source
          type: string
          jsonPath: .status.goalSource
          priority: 1
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=="Ready")].message
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: A memberlist ring behind Ringfence gateways. The gateways make the object and write its status; its spec is yours.
          properties:
            spec:
              type: object
              properties:
                stage:
                  type: string
                  description: "The stage that the whole ring goes to: up by one stage at a time, each when it is safe on every node, and down at once. auto is enforce."
                  enum:
                    - observe
                    - accept
                    - label
                    - enforce
                    - auto
                quarantine:
                  type: boolean
                  description: Strip foreign members from the gossip that passes, from accept on, so that a merged ring heals; needs inspection. Where it is not set, a gateway strips the pods of other rings and nobody else; `false` turns that off too.
                shield:
                  type: boolean
                  description: From accept on, reject frames that are known to crash or exhaust receivers.
                wire:
                  type: string
                  description: Whether members without a fence send the ring's label.
                  enum:
                    - none
                    - own
                app:
                  type: object
                  description: The label modes and the transport of the apps.
                  properties:
                    sends:
                      type: string
                      description: Whether the app itself puts the cluster label on its frames (`own`) or not (`none`). Without it, a transparent fence learns that from the app, and `takes` and `wire` too unless they are written. Otherwise each is `none`.
                      enum:
                        - none
                        - own
                    takes:
                      type: string
                      description: "Which frames the app accepts: `none` for unlabelled ones (the fence strips the label), `own` for labelled ones (the fence adds it), or `any`."
                      enum:
                        - none
                        - own
                        - any
                    transport:
                      type: string
                      description: The gossip transport. auto tells native and dskit apart by the first byte and does not terminate TLS; dskit-tls and alertmanager-tls terminate it with the certificates under tls.
                      enum:
                        - auto
                        - native
                        - dskit
                        - dskit-tls
                        - alertmanager-tls
                transparent:
                  type: object
                  description: How the kernel intercepts gossip.
                  properties:
                    whenDown:
                      type: string
                      description: "What happens to gossip while the fence is dead, frozen or short of CPU. Unset: the kernel passes as much as it can without letting a foreigner in. `hold`: it passes all members that the fence knew. `open`: it passes everybody. `closed`: gossip is dropped and counted."
                      enum:
                        - closed
                        - open
                        - hold
                    dscpMarks:
                      type: boolean
                      description: Whether gossip carries DSCP marks from `accept` on. While a fence is away, the kernel tells members from new owners of their addresses by them.
                    kernelPath:
                      type: boolean
                      description: Whether most connections between fenced dskit members stay in the kernel while the ring is calm. It saves CPU; the fence and its shield then see only a sample of them.
                tls:
                  type: object
                  description: "TLS termination for a TLS transport: the fence acts as the server to the side that dials, and as the client to the other side."
                  properties:
                    unterminated:
                      type: string
                      description: What happens, from accept on, to a TLS connection that the fence does not terminate, so that its label cannot be read. With pass, the admission rules still apply.
                      enum:
                        - reject
                        - pass
                admit:
                  type: object
                  description: Admission rules in addition to the ring's pods.
                  properties:
                    cidrs:
                      type: array
                      description: Networks and addresses whose unlabelled frames are admitted.
                      maxItems: 4096
                      items:
                        type: string
                    dns:
                      type: array
                      description: "DNS names whose addresses are admitted: A and AAAA, or SRV for a name such as _memberlist._tcp.gossip-ring.traces.svc.cluster.local. dskit's spelling is taken too: dns+NAME:PORT (A and AAAA), dnssrv+NAME and dnssrvnoa+NAME (SRV, and the addresses of its targets); a port has no effect. They are resolved again on a fixed refresh, and at once for an unknown peer."
                      maxItems: 64
                      items:
                        type: string
                        maxLength: 253
                    names:
                      type: array
                      description: Patterns of node names (* and ?) that members have. Once gossip names the members at an address and none of their names matches, its unlabelled frames are not admitted; such members are a merge warning, and quarantined if that is on.
                      maxItems: 64
                      items:
                        type: string
                        maxLength: 253
            status:
              type: object
              required:
                - observedGeneration
                - installation
                - conditions
              properties:
                observedGeneration:
                  type: integer
                installation:
                  type: string
                  description: The UID of the gateways' Lease. Gateways follow no step of another installation.
                conditions:
                  type: array
                  description: Ready, Isolated, Reconciling and Stalled.
                  items:
                    type: object
                    required:
                      - type
                      - status
                      - reason
                      - message
                      - observedGeneration
                      - lastTransitionTime
                    properties:
                      type:
                        type: string
                      status:
                        type: string
                        enum:
                          - "True"
                          - "False"
                          - Unknown
                      reason:
                        type: string
                      message:
                        type: string
                      observedGeneration:
                        type: integer
                      lastTransitionTime:
                        type: string
                ring:
                  type: string
                  description: The ring's name, escaped. Absent where the object stands for no ring.
                namespaces:
                  type: array
                  description: Where the ring's members run, or last ran. Objects and Pending pods in other namespaces do not count.
                  items:
                    type: string
                handovers:
                  type: integer
                  description: How often the ring has moved to an object in another namespace.
                settings:
                  type: object
                  description: The last spec that was accepted. The gateways go by this.
                  x-kubernetes-preserve-unknown-fields: true
                label:
                  type: string
                  description: The label that the ring's apps set, where the fences go by it and not by the ring's name.
                secondLabel:
                  type: string
                  description: "While the label changes: the coming or the former one, which the fences accept too."
                isLabelShared:
                  type: boolean
                  description: Another ring has the label too, so it admits nobody by itself.
                needsListing:
                  type: boolean
                  description: The label admits only the ring's pods and what admit names, while the gateways' list of pods is current.
                outsideMembers:
                  type: array
                  description: Addresses of members that no rule names. Because of them the label admits everybody who shows it.
                  items:
                    type: string
                appLabels:
                  type: array
                  description: The labels that the ring's apps set.
                  items:
                    type: string
                labelProblem:
                  type: string
                  description: Set where the ring's label, or that of its apps, is another ring's too.
                app:
                  type: string
                  description: What most of the pods call their app.
                release:
                  type: string
                  description: The Helm release of the gateways that go by `namings`.
                namings:
                  type: object
                  description: "How the ring got its name, for each of its apps: release, app, table or selector. They keep it while they have pods."
                  x-kubernetes-preserve-unknown-fields: true
                members:
                  type: integer
                  description: The pods of the ring.
                fenced:
                  type: integer
                  description: How many of them have a fence of a gateway that answers.
                idle:
                  type: integer
                  description: How many of the fenced pods have never opened their gossip port.
                startUnfenced:
                  type: integer
                  description: How many of them would start before their fence after a reboot, because webhook.awaitGateway has not changed them.
                foreign:
                  type: integer
                  description: Members of other rings that are alive in this one.
                stage:
                  type: string
                  description: The lowest stage of any fence.
                  enum:
                    - observe
                    - accept
                    - label
                    - enforce
                stages:
                  type: array
                  description: Every stage at which there are fences whose app has gossiped. New fences start there.
                  items:
                    type: string
                    enum:
                      - observe
                      - accept
                      - label
                      - enforce
                goal:
                  type: string
                  description: The stage that the ring should have.
                  enum:
                    - observe
                    - accept
                    - label
                    - enforce
                goalSource:
                  type: string
                  description: "Who says so: operator, spec, pod annotation, namespace annotation, gateway.rings or gateway.stage."
                configured:
                  type: object
                  description: The stage that is written for the ring, and where. It is the goal unless an operator or the annotation of a pod outranks it.
                  required:
                    - stage
                    - source
                  properties:
                    stage:
                      type: string
                      enum:
                        - observe
                        - accept
                        - label
                        - enforce
                        - auto
                    source:
                      type: string
                verdict:
                  type: string
                  description: The reason of the condition Isolated.
                findings:
                  type: object
                  description: The verdict as the page and ringfence status word it.
                  required:
                    - kind
                    - head
                    - text
                    - short
                  properties:
                    kind:
                      type: string
                    head:
                      type: string
                    text:
                      type: string
                    short:
                      type: string
                    code:
                      type: string
                allFindings:
                  type: array
                  description: The findings of all nodes with their codes, the worst first, without standing notes.
                  items:
                    type: object
                    required:
                      - code
                      - level
                      - text
                    properties:
                      code:
                        type: string
                      level:
                        type: string
                        enum:
                          - problem
                          - warning
                          - note
                      text:
                        type: string
                      subject:
                        type: string
                knocks:
                  type: object
                  description: Who was denied in the last hour, on one of the nodes.
                  required:
                    - kind
                    - head
                    - text
                    - short
                  properties:
                    kind:
                      type: string
                    head:
                      type: string
                    text:
                      type: string
                    short:
                      type: string
                silentNodes:
                  type: array
                  description: Nodes with pods of the ring whose gateways do not answer.
                  items:
                    type: string
                gatewayProblems:
                  type: array
                  description: Nodes whose gateway waits for room, and values that the gateways refuse.
                  items:
                    type: string
                next:
                  type: object
                  description: The next step up, and who stands against it.
                  required:
                    - stage
                    - readiness
                    - against
                    - againstTotal
                  properties:
                    stage:
                      type: string
                      enum:
                        - observe
                        - accept
                        - label
                        - enforce
                    readiness:
                      type: string
                      enum:
                        - safe
                        - unsafe
                        - unknown
                    against:
                      type: array
                      items:
                        type: string
                    objections:
                      type: array
                      description: "For each sentence of `against`: what identifies it, and whether the step would cut a member off."
                      items:
                        type: object
                        required:
                          - key
                          - cuts
                        properties:
                          key:
                            type: string
                          cuts:
                            type: boolean
                    againstTotal:
                      type: integer
                step:
                  type: object
                  description: The step that was decided. It stands until every fence has taken it.
                  required:
                    - from
                    - to
                  properties:
                    from:
                      type: string
                      enum:
                        - observe
                        - accept
                        - label
                        - enforce
                    to:
                      type: string
                      enum:
                        - observe
                        - accept
                        - label
                        - enforce
                    closesGap:
                      type: boolean
                      description: Fences are two stages apart or more, and this step ends that.
                manualStep:
                  type: object
                  description: The last ringfence stage --fleet command. Gateways that missed it learn of it here.
                  required:
                    - kind
                    - stage
                    - sequence
                    - atMs
                  properties:
                    kind:
                      type: string
                      description: "down: the ring does not advance. up: it withdrew earlier steps down. ended: the command no longer applies."
                      enum:
                        - down
                        - up
                        - ended
                    stage:
                      type: string
                      enum:
                        - observe
                        - accept
                        - label
                        - enforce
                    sequence:
                      type: integer
                      description: "Counts the ring's --fleet commands, and orders them. 0: there was none with a counter."
                    atMs:
                      type: integer
                      description: When the command was given, in milliseconds since the epoch.
                fleetStep:
                  type: object
                  description: Repeats manualStep while that is a step down, for gateways of earlier releases.
                  required:
                    - stage
                    - atMs
                  properties:
                    stage:
                      type: string
                      enum:
                        - observe
                        - accept
                        - label
                        - enforce
                    atMs:
                      type: integer
                raisedTo:
                  type: string
                  description: "Set while an operator has advanced fences above the configured stage: the stage that all of them were taken to."
                  enum:
                    - observe
                    - accept
                    - label
                    - enforce
                wentBack:
                  type: object
                  description: auto took the ring back to accept for these members, which had no fence. It stays until enforce.
                  required:
                    - members
                  properties:
                    members:
                      type: string
                    isUnderWay:
                      type: boolean
                heldAt:
                  type: string
                  description: An operator took the ring down to this stage. Only an operator advances it.
                  enum:
                    - observe
                    - accept
                    - label
                    - enforce
---
# The gateway maps addresses to pods on every node, because rings span nodes. Services show which ClusterIPs lead to a ring.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.2.0"
rules:
  - apiGroups: [ "" ]
    resources: [ pods, namespaces, services ]
    verbs: [ get, list, watch ]
  # The pods of rings that the selector does not fit, so that gossip about them can be taken out.
  - apiGroups: [ discovery.k8s.io ]
    resources: [ endpointslices ]
    verbs: [ list, watch ]
  # The elected gateway keeps an object for each ring. It may not change a spec.
  - apiGroups: [ ringfence.dev ]
    resources: [ gossiprings ]
    verbs: [ list, watch, create, delete ]
  - apiGroups: [ ringfence.dev ]
    resources: [ gossiprings/status ]
    verbs: [ update ]
  - apiGroups: [ "" ]
    resources: [ events ]
    verbs: [ create ]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.2.0"
  annotations:
    # This object outlives a deleted namespace. `ringfence check` then needs these to print the removal of the kernel rules.
    ringfence.dev/netns-dir: "/run/netns"
    ringfence.dev/pull-secrets: ""
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ringfence
subjects:
  - kind: ServiceAccount
    name: ringfence
    namespace: ringfence
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ringfence
  namespace: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.2.0"
rules:
  - apiGroups: [ coordination.k8s.io ]
    resources: [ leases ]
    resourceNames: [ "ringfence" ]
    verbs: [ get, list, watch, patch ]
  # Argo CD never applies a Lease, so a gateway makes it then. Kubernetes cannot limit this verb to a name.
  - apiGroups: [ coordination.k8s.io ]
    resources: [ leases ]
    verbs: [ create ]
---
# The gateways watch this one Secret, so that all of them take a new token at the same moment.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ringfence-token
  namespace: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.2.0"
rules:
  - apiGroups: [ "" ]
    resources: [ secrets ]
    resourceNames: [ "ringfence" ]
    verbs: [ list, watch ]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ringfence
  namespace: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.2.0"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ringfence
subjects:
  - kind: ServiceAccount
    name: ringfence
    namespace: ringfence
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ringfence-token
  namespace: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.2.0"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ringfence-token
subjects:
  - kind: ServiceAccount
    name: ringfence
    namespace: ringfence
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: ringfence
  namespace: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.2.0"
  annotations:
    # Argo CD prunes without the pre-delete hook, and before version 3.3 also deletes without it. The kernel rules would stay in the pods, so it must ask first.
    argocd.argoproj.io/sync-options: Prune=confirm,Delete=confirm
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: ringfence
      app.kubernetes.io/instance: ringfence
  # The new gateway opens the same ports in the same pods before the old one ends, so that no frame is lost. A share of the nodes is rounded up, so an
  # update takes some ten rounds at most, however large the cluster is. Where the new gateway finds no room, the old one stays and the update waits.
  updateStrategy:
    rollingUpdate: { maxSurge: 10%, maxUnavailable: 0 }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringfence
        app.kubernetes.io/instance: ringfence
        app.kubernetes.io/version: "0.2.0"
        # The gateways tell an upgrade or a rollback by pods that lack these labels, or have a lower number.
        ringfence.dev/finds-members: "true"
        ringfence.dev/known-apps: "2"
        istio.io/dataplane-mode: none
        kuma.io/sidecar-injection: disabled
        sidecar.istio.io/inject: "false"
      annotations:
        consul.hashicorp.com/connect-inject: "false"
        linkerd.io/inject: disabled
        kubectl.kubernetes.io/default-container: gateway
    spec:
      serviceAccountName: ringfence
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        seccompProfile: { type: RuntimeDefault }
        # Makes the files of a mounted Secret readable, whatever their mode.
        fsGroup: 7946
      priorityClassName: "gateways-of-ringfence"
      tolerations:
        - operator: Exists
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: eks.amazonaws.com/compute-type
                    operator: NotIn
                    values:
                      - fargate
                  - key: type
                    operator: NotIn
                    values:
                      - virtual-kubelet
      initContainers:
        # The kubelet makes the folder, for root.
        - name: state
          image: "ringfence:0.2.0"
          imagePullPolicy: IfNotPresent
          command: [ chown, "7946:7946", /var/lib/ringfence ]
          securityContext:
            runAsUser: 0
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ ALL ], add: [ CHOWN ] }
            # Where SELinux is on, a container's usual type may neither use the node's folders nor enter the namespaces of pods.
            seLinuxOptions: { type: spc_t }
          volumeMounts:
            - { name: state, mountPath: /var/lib/ringfence }
      containers:
        - name: gateway
          image: "ringfence:0.2.0"
          imagePullPolicy: IfNotPresent
          args: [ gateway, -c, /etc/ringfence/ringfence.yaml ]
          env:
            - name: NODE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - name: RINGFENCE_TOKEN
              valueFrom:
                secretKeyRef:
                  name: "ringfence"
                  key: "token"
                  optional: true
            # The gateway watches this Secret, and keeps the valid tokens in a file for commands that `kubectl exec` runs.
            - { name: TOKEN_SECRET_NAME, value: "ringfence" }
            - { name: TOKEN_SECRET_KEY, value: "token" }
            - { name: GATEWAY_TOKENS_FILE, value: /run/ringfence-tokens/valid }
            # For the election: the Lease has this name.
            - { name: RELEASE_NAME, value: "ringfence" }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          ports:
            - { name: admin, containerPort: 9746 }
          livenessProbe:
            httpGet: { path: /healthz, port: admin }
            timeoutSeconds: 3
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            timeoutSeconds: 3
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 200m
              memory: 256Mi
          securityContext:
            # The kernel rules in the pods let this user's traffic through.
            runAsUser: 7946
            runAsGroup: 7946
            readOnlyRootFilesystem: true
            # The non-root user gets its capabilities from file capabilities in the image.
            allowPrivilegeEscalation: true
            # SYS_ADMIN enters the network namespaces of pods, NET_RAW opens the fences' sockets there, NET_ADMIN installs the kernel rules, and DAC_READ_SEARCH reads the
            # results of network plugins.
            capabilities: { drop: [ ALL ], add: [ SYS_ADMIN, NET_RAW, NET_ADMIN, DAC_READ_SEARCH ] }
            # Where SELinux is on, a container's usual type may neither use the node's folders nor enter the namespaces of pods.
            seLinuxOptions: { type: spc_t }
          volumeMounts:
            - { name: config, mountPath: /etc/ringfence, readOnly: true }
            - { name: state, mountPath: /var/lib/ringfence }
            - { name: netns, mountPath: /run/netns, readOnly: true, mountPropagation: HostToContainer }
            - { name: cni-results, mountPath: /var/lib/cni/results, readOnly: true }
            - { name: tokens, mountPath: /run/ringfence-tokens }
      volumes:
        - name: config
          configMap: { name: "ringfence" }
        - name: state
          hostPath: { path: /var/lib/ringfence, type: DirectoryOrCreate }
        # containerd makes this folder with the first pod that is not on the host's network, and that may be this pod.
        - name: netns
          hostPath: { path: "/run/netns", type: DirectoryOrCreate }
        - name: cni-results
          hostPath: { path: /var/lib/cni/results, type: DirectoryOrCreate }
        - name: tokens
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
---
# The gateways elect their leader by this Lease. It goes with the release, so a new installation follows no step of an earlier one.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: ringfence
  namespace: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.2.0"
