# Makes `images` also rewrite the image that the webhook adds to pods, and the one in the commands that `ringfence check` prints.
images:
  - { kind: Deployment, path: 'spec/template/metadata/annotations/ringfence.dev\/image' }
  - { kind: ClusterRoleBinding, path: 'metadata/annotations/ringfence.dev\/image' }
