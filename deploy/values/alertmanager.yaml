# Values for the chart alertmanager of prometheus-community, with `ringfence inject` or the webhook (docs/install/sidecars.md).
# These values were rendered with alertmanager 1.42.0.
podAnnotations:
  # The chart does not label its pods as members. They gossip when replicaCount is 2 or more.
  ringfence.dev/inject: enabled
  ringfence.dev/port: "9094"
  # The ring's headless Service. If the release name lacks "alertmanager", the chart calls it RELEASE-alertmanager-headless.
  ringfence.dev/admit-dns: "{app.kubernetes.io/instance}-headless.{namespace}.svc"
  # Advances to enforce as soon as that is safe. For a dry run, set observe.
  ringfence.dev/stage: auto
