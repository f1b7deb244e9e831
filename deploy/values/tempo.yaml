# Values for the chart tempo-distributed, with `ringfence inject` or the webhook (docs/install/sidecars.md).
tempo:
  podAnnotations:
    # The ring's headless Service. Where the release's name lacks "tempo", the chart calls it RELEASE-tempo-gossip-ring.
    ringfence.dev/admit-dns: "{app.kubernetes.io/instance}-gossip-ring.{namespace}.svc"
    # The fences only observe until you set this.
    # ringfence.dev/stage: auto
