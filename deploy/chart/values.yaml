# Selects the member pods, names their rings, and configures their fences. It accepts every `gateway` setting in
# docs/reference/settings.md, for example:
#   gateway:
#     stage: auto                                     # see below
#     selector: app.kubernetes.io/part-of=memberlist  # only these pods (default: also known apps, and members that lack this pod label)
#     cluster: "{app.kubernetes.io/instance}.{namespace}"
#     namespaces: []                                  # all
#     transparent: { whenDown: hold }                 # while a gateway is down, also allow members whose DSCP marks do not arrive
#     rings: [{ ring: loki.logs, stage: observe }]
# `stage` is the target of every ring. The default is auto, which advances each ring to enforce as soon as that is safe. If pods do not wait
# for their fences, or if nodeSelector, affinity or tolerations exclude nodes, the default is accept, which does not cut off an unfenced member.
# observe is a dry run. manual leaves each ring at its stage, until its GossipRing or `ringfence stage` changes it.
# `enabled: false` installs no gateway, for clusters that allow only the webhook.
gateway: { enabled: true }

# The admission webhook: docs/reference/webhook.md.
webhook:
  # Adds a fence as a sidecar to new pods that opt in: docs/install/webhook.md.
  enabled: false
  # Makes the app in a new member pod wait until the gateway has fenced the pod. It does not need `enabled`.
  # auto: if the pod's ring is above observe, or is configured to advance. true: at every stage. false: never.
  # The default is auto. It is false before Kubernetes 1.28, and if rbac.create or serviceAccount.create is false.
  # awaitGateway: auto
  # Starts the app without a fence after this time. By default a pod waits as long as Ringfence is installed, or 10m if the values exclude nodes.
  # awaitTimeout: 10m
  # What happens while the webhook is down. Fail: pods that opted in are not created. Ignore: they start without a fence, and their ring may reject them.
  failurePolicy: Fail
  # What happens to a pod that cannot have a fence. skip: it starts without one, with the reason in an annotation. deny: it is not created.
  unfit: skip
  # Inject an ordinary container instead of a native sidecar, for nodes before Kubernetes 1.29.
  plainContainer: false
  # Also give sidecars NET_ADMIN, which they need on nodes with Linux before 5.17.
  # netAdmin: true
  # If a pod has no allowlist, allow the pods of its ring. Its ServiceAccount needs a Role to list and watch pods.
  admitPods: false
  # Without cert-manager, each replica creates and renews its own certificate.
  # With cert-manager but no issuerRef, cert-manager creates a CA for the webhook.
  certManager: { enabled: false, issuerRef: {} }
  replicas: 2
  # The API server must be able to reach the webhook's pods on this port.
  port: 9443
  resources:
    # With only awaitGateway=auto, the default requests are 0, so that the chart fits wherever its gateways do.
    # requests: { cpu: 20m, memory: 96Mi }
    limits: { memory: 512Mi }
  nodeSelector: { kubernetes.io/os: linux }
  # If this is empty, the replicas tolerate the same taints as cluster DNS, and those that the gateways' `tolerations` name by key.
  tolerations: []
  priorityClassName: ""

log: { level: info }

image:
  # Prepended to the repository. global.imageRegistry is ignored.
  # registry: registry.example
  repository: ringfence
  # Defaults to the chart's appVersion.
  tag: ""
  # Overrides the tag.
  # digest: sha256:…
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The Secret with the token that gateways use to sign their reports and to change each other's stages.
# If `secret` is empty, the chart creates the Secret. If the chart is rendered without a cluster, the gateways generate the token.
# Running gateways pick up a changed token within seconds.
writeToken: { secret: "", key: token }

# Sized for 10 pods of small Loki, Tempo or Mimir rings, one pod of a Mimir ring of 200, or 60 quiet Serf pods,
# per node (docs/operate/sizing.md).
# There is no CPU limit, because a throttled gateway delays the gossip of its whole node.
resources:
  requests: { cpu: 200m, memory: 256Mi }
  limits: { memory: 1Gi }

# A gateway must run on every node where members may run. Excluding nodes changes the defaults of gateway.stage and webhook.awaitTimeout.
nodeSelector: { kubernetes.io/os: linux }
tolerations: [{ operator: Exists }]

# A new gateway always starts before the old one stops, by default on 10% of the nodes at a time. OnDelete and a maxUnavailable above 0 are rejected.
# This example updates one node at a time, and continues when the new gateway has been ready for 30 s.
# updateStrategy: { rollingUpdate: { maxSurge: 1 } }
# minReadySeconds: 30

# By default the chart creates a high PriorityClass that never preempts pods, so a new gateway stays Pending on a full node.
# Set "" for no class.
# priorityClassName: system-node-critical

# Where the container runtime keeps the network namespaces of pods, if not in /var/run/netns: docs/install/platforms.md.
# netnsDir: /run/docker/netns

# Added to every object and pod, and never to a selector.
# commonLabels: { team: sre }

# The gateways' ServiceAccount, by default named after the release. The webhook's has the same name with the suffix -webhook.
# serviceAccount: { create: true, name: "", annotations: {} }

# With `create: false`, you provide the roles and bindings: docs/reference/chart.md#service-accounts-and-rbac.
# rbac: { create: true }

# For the gateways and the uninstall hook's pods. The chart also disables service mesh injection for these pods,
# so the mesh's mTLS and authorization do not cover them. It keeps them off Fargate and virtual nodes.
# podLabels: { team: sre }
# podAnnotations: { prometheus.io/scrape: "true" }
# affinity: {}

# For the gateways, for example to mount the files of gateway.encryption.keyFiles or gateway.tls.
# extraVolumes: [{ name: gossip, secret: { secretName: gossip } }]
# extraVolumeMounts: [{ name: gossip, mountPath: /etc/ringfence/gossip, readOnly: true }]
# extraEnv: [{ name: TZ, value: UTC }]

# The name of the chart's objects, by default the release name. If this is a subchart, set it before the first install.
# fullnameOverride: ringfence

# For the Prometheus operator.
podMonitor: { enabled: false, interval: 30s, labels: {} }

# The Grafana dashboard, as a ConfigMap that Grafana's sidecar finds by this label. The namespace defaults to the release's.
# With Grafana's own chart, set it to Grafana's namespace, because the sidecar searches no other by default.
dashboard: { enabled: false, namespace: "", labels: { grafana_dashboard: "1" }, annotations: {} }

alerts:
  enabled: false
  # short (recommended): a few alerts that are built on the signals. full (the default): one for each kind of finding.
  # set: full
  # ConfigMap (with a rule file), or PrometheusRule for the Prometheus operator.
  kind: ConfigMap
  namespace: ""
  labels: {}
  # The URL of your copy of docs/, for each alert's runbook_url. Without it, runbook_url is a path in the repository.
  docsUrl: ""

networkPolicy:
  # Restricts access to the gateways' metrics and status port.
  enabled: false
  # The NetworkPolicy peers that may reach that port, such as Prometheus. With `enabled`, an empty list allows everyone.
  from: []
  # For a namespace with a default-deny policy. Allows the connections that Ringfence needs: docs/install/networks.md.
  # defaultDeny: true
  # The API server's ports, which are allowed to any address. `apiServer.to` restricts that to a list of NetworkPolicy peers.
  # With Cilium, leave `to` unset: by default an ipBlock matches no node, so it can block the API server.
  # apiServer: { ports: [443, 6443] }
