# Values for the chart mimir-distributed, with `ringfence inject` or the webhook (docs/install/sidecars.md).
# These values were rendered with mimir-distributed 2.0.14, which does not have `global.podAnnotations` yet.
global:
  podAnnotations:
    # The ring's headless Service. If the release name lacks "mimir", the chart calls it RELEASE-mimir-gossip-ring.
    ringfence.dev/admit-dns: "{app.kubernetes.io/instance}-gossip-ring.{namespace}.svc"
    # Advances to enforce as soon as that is safe. For a dry run, set observe.
    ringfence.dev/stage: auto
