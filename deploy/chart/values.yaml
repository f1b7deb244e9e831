# Selects the member pods, names their rings, and configures their fences. It takes every setting of `gateway` in docs/reference/settings.md, for example
#   gateway:
#     stage: auto                                     # advance by itself; without a stage: observe, until a ring's spec or `ringfence stage` changes it
#     selector: app.kubernetes.io/part-of=memberlist  # only these pods; without a selector also known apps, and members without the label
#     cluster: "{app.kubernetes.io/instance}.{namespace}"
#     namespaces: []                                  # all
#     transparent: { whenDown: hold }                 # while a gateway is away, also pass members whose DSCP marks do not arrive
#     rings: [{ ring: loki.logs, stage: observe }]
# `enabled: false` installs no gateway, for clusters that allow only the webhook.
gateway: { enabled: true }

# Adds a fence as a sidecar to new pods that opt in: docs/install/webhook.md.
webhook:
  enabled: false
  # Holds the apps of new members back until the gateway has given their pods a fence: docs/install/kubernetes.md. It works without `enabled`.
  awaitGateway: false
  # What happens while no replica answers. Fail: pods that opted in wait. Ignore: they start without a fence, and their ring may reject them.
  failurePolicy: Fail
  # What happens to a pod that cannot have a fence. skip: it starts without one, with the reason in an annotation. deny: it is not created.
  unfit: skip
  # An ordinary container in place of a native sidecar, for nodes before Kubernetes 1.29.
  plainContainer: false
  # Sidecars also get NET_ADMIN. Without it they do not start on nodes with Linux before 5.17.
  # netAdmin: true
  # Pods without an admission rule admit the pods of their ring. Their accounts need a Role to list and watch pods.
  admitPods: false
  # Without cert-manager the chart makes a certificate, and keeps it across upgrades. Without an issuerRef, cert-manager makes a CA for the webhook.
  certManager: { enabled: false, issuerRef: {} }
  replicas: 2
  # The API server must reach the pods at this port.
  port: 9443
  resources:
    requests: { cpu: 20m, memory: 96Mi }
    limits: { memory: 512Mi }
  nodeSelector: { kubernetes.io/os: linux }
  tolerations: []
  priorityClassName: ""

log: { level: info }

image:
  # Prepended to the repository. global.imageRegistry is ignored.
  # registry: registry.example
  repository: ringfence
  # By default the chart's appVersion.
  tag: ""
  # It takes the place of the tag.
  # digest: sha256:…
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The Secret whose token signs the gateways' reports to each other, and lets them change each other's stages. Without a name the chart makes one, and a new one whenever it cannot read the old
# one. Running gateways take a changed token within seconds.
writeToken: { secret: "", key: token }

# For 10 dskit pods or 60 quiet serf pods on a node (docs/operate/sizing.md).
# No limit on CPU: a throttled gateway delays the gossip of its whole node.
resources:
  requests: { cpu: 200m, memory: 256Mi }
  limits: { memory: 1Gi }

# A gateway must run on every node where members may run.
nodeSelector: { kubernetes.io/os: linux }
tolerations: [{ operator: Exists }]

# A new gateway always starts before the old one stops, by default on 10% of the nodes at a time. OnDelete and a maxUnavailable above 0 are rejected.
# This example updates one node at a time, and continues when the new gateway has been ready for 30 s.
# updateStrategy: { rollingUpdate: { maxSurge: 1 } }
# minReadySeconds: 30

# By default the chart makes a high class that never evicts a pod: on a full node a new gateway waits. "" is no class.
# priorityClassName: system-node-critical

# Where the container runtime keeps the network namespaces of pods, if not in /run/netns: docs/install/platforms.md.
# netnsDir: /run/docker/netns

# Added to every object and pod, and never to a selector.
# commonLabels: { team: sre }

# The gateways' ServiceAccount, by default named after the release. The webhook's has the same name with the suffix -webhook.
# serviceAccount: { create: true, name: "", annotations: {} }

# With `create: false`, you provide the roles and bindings: docs/reference/chart.md#service-accounts-and-rbac.
# rbac: { create: true }

# For the gateways and the pods that remove them. The chart adds what keeps meshes out, and keeps these pods off Fargate and virtual nodes.
# podLabels: { team: sre }
# podAnnotations: { prometheus.io/scrape: "true" }
# affinity: {}

# For the gateways, for example to mount the files of gateway.encryption.keyFiles or gateway.tls.
# extraVolumes: [{ name: gossip, secret: { secretName: gossip } }]
# extraVolumeMounts: [{ name: gossip, mountPath: /etc/ringfence/gossip, readOnly: true }]
# extraEnv: [{ name: TZ, value: UTC }]

# The name of the chart's objects, by default that of the release. Set it in a subchart, before the first install.
# fullnameOverride: ringfence

# For the Prometheus operator.
podMonitor: { enabled: false, interval: 30s, labels: {} }

# The Grafana dashboard, as a ConfigMap that Grafana's sidecar finds by this label. Without a namespace: that of the release.
dashboard: { enabled: false, namespace: "", labels: { grafana_dashboard: "1" }, annotations: {} }

alerts:
  enabled: false
  # ConfigMap holds a rule file; PrometheusRule is for the Prometheus operator.
  kind: ConfigMap
  namespace: ""
  labels: {}
  # The URL of your copy of docs/, for each alert's runbook_url. Without it, runbook_url is a path in the repository.
  docsUrl: ""

# Who may reach the gateways' port for metrics and status. `from` takes NetworkPolicy peers; an empty list allows everyone.
networkPolicy: { enabled: false, from: [] }
