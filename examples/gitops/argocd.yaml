# Installs Ringfence with Argo CD. See docs/reference/chart.md#other-installers.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: ringfence
  namespace: argocd
  finalizers: [resources-finalizer.argocd.argoproj.io]
spec:
  project: default
  source:
    repoURL: https://git.example/ringfence.git
    # The commit that you built the image from.
    targetRevision: COMMIT
    path: deploy/chart
    helm:
      releaseName: ringfence
      valuesObject:
        image: { registry: registry.example, tag: 0.5.0 }
  destination:
    server: https://kubernetes.default.svc
    namespace: ringfence
  syncPolicy:
    automated: { prune: true, selfHeal: true }
    syncOptions: [CreateNamespace=true]
    managedNamespaceMetadata:
      labels: { pod-security.kubernetes.io/enforce: privileged }
