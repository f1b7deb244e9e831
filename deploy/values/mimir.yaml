# Values for the chart mimir-distributed, with `ringfence inject` or the webhook (docs/install/sidecars.md).
global:
  podAnnotations:
    # The ring's headless Service. Where the release's name lacks "mimir", the chart calls it RELEASE-mimir-gossip-ring.
    ringfence.dev/admit-dns: "{app.kubernetes.io/instance}-gossip-ring.{namespace}.svc"
    # The fences only observe until you set this.
    # ringfence.dev/stage: auto
