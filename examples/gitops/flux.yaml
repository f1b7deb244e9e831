# Installs Ringfence with Flux. See docs/reference/chart.md#other-installers.
apiVersion: v1
kind: Namespace
metadata:
  name: ringfence
  labels: { pod-security.kubernetes.io/enforce: privileged }
  annotations:
    # The uninstall hook cannot start its pods in a namespace that is being deleted.
    kustomize.toolkit.fluxcd.io/prune: disabled
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata:
  name: ringfence
  namespace: ringfence
spec:
  interval: 10m
  url: https://git.example/ringfence.git
  # The commit that you built the image from.
  ref: { commit: COMMIT }
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata:
  name: ringfence
  namespace: ringfence
spec:
  interval: 10m
  # This must be long enough to update all nodes.
  timeout: 15m
  releaseName: ringfence
  chart:
    spec:
      chart: ./deploy/chart
      sourceRef: { kind: GitRepository, name: ringfence }
      # Different commits can have the same chart version.
      reconcileStrategy: Revision
  values:
    image: { registry: registry.example, tag: 0.5.0 }
