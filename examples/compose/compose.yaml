# Two Alertmanagers, each behind a fence. docs/install/containers.md has the steps. This file has not been tested with Docker itself.
name: alerts

x-container: &container
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]

# This container owns a member's network namespace, so that the app and the fence can restart independently.
# Docker creates a new namespace whenever the owner starts, so the owner installs the nftables rules at every start.
x-network: &network
  <<: *container
  image: ringfence
  pull_policy: never
  user: "0:0"
  cap_add: [NET_ADMIN, NET_RAW, CHOWN]
  healthcheck: { disable: true }
  entrypoint:
    - sh
    - -ec
    - |
      trap 'exit 0' TERM
      chown 7946:7946 /var/lib/ringfence
      ringfence intercept -c /etc/ringfence/ringfence.yaml
      sleep infinity &
      wait

# Do not add no-new-privileges: the image gives NET_RAW to this user through a file capability.
x-fence: &fence
  <<: *container
  image: ringfence
  pull_policy: never
  user: "7946:7946"
  cap_add: [NET_RAW] # Before Linux 5.17, add NET_ADMIN.
  command: [run, -c, /etc/ringfence/ringfence.yaml]
  environment:
    RINGFENCE_TOKEN: ${RINGFENCE_TOKEN:?write a random token into .env}

# Docker ignores depends_on when the host boots, so the app itself waits until its fence is ready.
x-alertmanager: &alertmanager
  <<: *container
  image: prom/alertmanager:v0.25.0
  user: "65534:65534"
  entrypoint:
    - sh
    - -ec
    - |
      until wget -q -Y off -O /dev/null http://127.0.0.1:9746/startupz; do
        echo 'Waiting for the fence.'
        sleep 1
      done
      exec alertmanager --config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager "$$@"
    - alertmanager

services:
  network-1:
    <<: *network
    networks:
      default: { ipv4_address: 10.79.46.11 }
    ports: ["127.0.0.1:19093:9093"]
    volumes: &fence-1-volumes
      - ./ringfence.yaml:/etc/ringfence/ringfence.yaml:ro
      - fence-1:/var/lib/ringfence
  fence-1:
    <<: *fence
    network_mode: service:network-1
    volumes: *fence-1-volumes
  alertmanager-1:
    <<: *alertmanager
    network_mode: service:network-1
    depends_on: [fence-1]
    command: ["--cluster.advertise-address=10.79.46.11:9094", "--cluster.peer=10.79.46.12:9094"]
    volumes:
      - ./alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro
      - alertmanager-1:/alertmanager

  network-2:
    <<: *network
    networks:
      default: { ipv4_address: 10.79.46.12 }
    ports: ["127.0.0.1:29093:9093"]
    volumes: &fence-2-volumes
      - ./ringfence.yaml:/etc/ringfence/ringfence.yaml:ro
      - fence-2:/var/lib/ringfence
  fence-2:
    <<: *fence
    network_mode: service:network-2
    volumes: *fence-2-volumes
  alertmanager-2:
    <<: *alertmanager
    network_mode: service:network-2
    depends_on: [fence-2]
    command: ["--cluster.advertise-address=10.79.46.12:9094", "--cluster.peer=10.79.46.11:9094"]
    volumes:
      - ./alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro
      - alertmanager-2:/alertmanager

networks:
  default:
    ipam:
      # Other containers get their addresses from ip_range, so none of them takes a member's address.
      config: [{ subnet: 10.79.46.0/24, ip_range: 10.79.46.128/25 }]

volumes:
  fence-1:
  fence-2:
  alertmanager-1:
  alertmanager-2:
