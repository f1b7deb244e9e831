fences:
  - name: alerts
    cluster: alerts.compose # Give every ring its own cluster label.
    stage: auto
    transparent: { port: 9094 }
    admit:
      cidrs: [10.79.46.11/32, 10.79.46.12/32]
    limits:
      drainGrace: 5s # Docker kills a container 10 s after SIGTERM.
admin:
  address: "0.0.0.0:9746" # The fences query each other here.
  writeToken: "${RINGFENCE_TOKEN:-}"
stateFile: /var/lib/ringfence/state.json
