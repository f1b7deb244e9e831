# Values for the chart tempo-distributed, with `ringfence inject` or the webhook (docs/install/sidecars.md).
# These values were rendered with tempo-distributed 3.3.0, which sets a cluster label itself.
tempo:
  podAnnotations:
    # The ring's headless Service. If the release name lacks "tempo", the chart calls it RELEASE-tempo-gossip-ring.
    ringfence.dev/admit-dns: "{app.kubernetes.io/instance}-gossip-ring.{namespace}.svc"
    # Advances to enforce as soon as that is safe. For a dry run, set observe.
    ringfence.dev/stage: auto
