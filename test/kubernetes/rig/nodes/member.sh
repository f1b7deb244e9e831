#!/bin/sh
# member.sh APP SERVICE...: what a member's pod runs. The log is on the node, so that it outlives the pod.
# As in Tempo, the member's name is that of the pod with a random suffix, new at every start. Alertmanager names itself.
instance=$HOSTNAME$NAME_SUFFIX
name=$instance-$(head -c 8 /proc/sys/kernel/random/uuid)
app=$1
shift
exec >>"/logs/$HOSTNAME.log" 2>&1
[ -z "$GOSSIP_KEY_FILE" ] || GOSSIP_KEY=$(head -n 1 "$GOSSIP_KEY_FILE")
case $app in
  clients) exec clients "$@" ;;
  dskit) exec dskit-pod -http=":${HTTP_PORT:-3200}" "$name" "$instance" "$POD_IP" "$@" ;;
  serf) exec serf agent -node "$name" -bind "$POD_IP:7946" -rpc-addr 0.0.0.0:7373 $(printf ' -retry-join %s' "$@") -retry-interval 2s -encrypt "$GOSSIP_KEY" ;;
  alertmanager)
    exec alertmanager --config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager --log.level=debug \
      --cluster.advertise-address="$POD_IP:9094" $ALERTMANAGER_FLAGS $(printf ' --cluster.peer=%s:9094' "$@")
    ;;
esac
