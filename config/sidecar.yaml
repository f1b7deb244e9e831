# A transparent fence in the same pod as an unmodified app (Linux). An init container with NET_ADMIN runs
#   ringfence intercept -c /etc/ringfence/sidecar.yaml
# once; the fence itself runs as uid 7946 with NET_RAW only:
#   ringfence run -c /etc/ringfence/sidecar.yaml
fences:
  - name: gossip
    cluster: "${RELEASE}.${NAMESPACE}"
    # auto advances whenever the next stage is safe. Any other stage is reapplied at every restart, without safety checks.
    stage: "${RINGFENCE_STAGE:-auto}"
    transparent:
      port: 7946
      proxyPort: 17946
      uid: 7946
    admit:
      dns: ["${RINGFENCE_RING}"] # the ring's headless Service, with a trailing dot; or use cidrs, if no other ring shares the network
    limits:
      drainGrace: 25s # as long as the app may take to stop, up to the pod's terminationGracePeriodSeconds
admin:
  address: "0.0.0.0:9746" # fences query each other's stage here, so all must use the same port, and it must be reachable between pods
  writeToken: "${RINGFENCE_TOKEN:-}"
# Keeps the stage across restarts. Use a volume that uid 7946 can write to. Without a file, a fence starts at its peers' stage.
stateFile: "${RINGFENCE_STATE_FILE:-}"
