# Values for the chart loki, with `ringfence inject` or the webhook (docs/install/sidecars.md).
# These values were rendered with loki 18.11.0.
loki:
  podAnnotations:
    # The ring's headless Service. If the release name lacks "loki", the chart calls it RELEASE-loki-memberlist.
    ringfence.dev/admit-dns: "{app.kubernetes.io/instance}-memberlist.{namespace}.svc"
    # Advances to enforce as soon as that is safe. For a dry run, set observe.
    ringfence.dev/stage: auto
memberlist:
  service:
    # A pod gossips before it is ready, so DNS must list it that early.
    publishNotReadyAddresses: true
