#!/bin/sh
# member.sh APP SERVICE: what a member's pod runs. The log is on the node, so that it outlives the pod.
# As in Tempo, the member's name is that of the pod with a random suffix, new at every start.
name=$HOSTNAME-$(head -c 8 /proc/sys/kernel/random/uuid)
exec >>"/logs/$HOSTNAME.log" 2>&1
case $1 in
  dskit) exec dskit-pod "$name" "$HOSTNAME" "$POD_IP" "$2" ;;
  serf) exec serf agent -node "$name" -bind "$POD_IP:7946" -rpc-addr 0.0.0.0:7373 -retry-join "$2" -retry-interval 2s ;;
esac
