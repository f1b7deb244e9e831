# The chart's objects with its default values. To use them in your own kustomization:
#   resources: [DIRECTORY]
#   images: [{ name: ringfence, newName: registry.example/ringfence }]
#   configMapGenerator: [{ name: ringfence, namespace: ringfence, behavior: replace, files: [ringfence.yaml] }]
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: ringfence
resources: [namespace.yaml, gateway.yaml]
configurations: [image-fields.yaml]
configMapGenerator:
  - name: ringfence
    files: [ringfence.yaml]
    # Running gateways reload a changed file without restarting. If you change a setting that needs a restart, run
    #   kubectl rollout restart -n ringfence ds/ringfence deploy/ringfence-webhook
    options: { disableNameSuffixHash: true }
