# Helm 4 accepts a post-renderer only as a plugin. `ringfence` must be on the PATH.
apiVersion: v1
type: postrenderer/v1
name: ringfence
version: 0.5.0
runtime: subprocess
runtimeConfig:
  platformCommand:
    - command: ringfence
      args: [inject]
