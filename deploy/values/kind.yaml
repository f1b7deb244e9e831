# Values for Ringfence's own chart on kind, k3d or minikube (docs/start/tutorial.md).
image:
  repository: ringfence
  tag: dev
  # You load the image into the nodes. If it is missing, fail instead of pulling a public image with this name.
  pullPolicy: Never
