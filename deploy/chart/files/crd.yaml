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
