admin:
  address: '[::]:9746'
  writeToken: ${RINGFENCE_TOKEN:-}
gateway:
  stage: auto
log:
  level: info
stateFile: /var/lib/ringfence/state.json
