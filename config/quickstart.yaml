# An unprivileged fence in listen mode, on one machine. Peers connect to the fence at 127.0.0.1:7946. The app listens on 7947 and
# advertises 7946. Only inbound gossip is filtered. To filter both directions, see sidecar.yaml.
#
#   ringfence check-config config/quickstart.yaml
#   ringfence run -c config/quickstart.yaml
#   ringfence status          # it starts at observe, and only monitors
#   ringfence stage accept
fences:
  - name: traces
    cluster: "${RELEASE:-tempo-blue}.${NAMESPACE:-traces}"
    wire: none
    listen: "127.0.0.1:7946"
    app:
      address: "127.0.0.1:7947"
      sends: none
      takes: none
    admit:
      cidrs: [127.0.0.0/8]
admin:
  address: "127.0.0.1:9746"
stateFile: "${HOME:-.}/.ringfence-quickstart.json" # keeps the stage across restarts; delete the file to start at observe again
log:
  format: text
