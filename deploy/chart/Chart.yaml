apiVersion: v2
name: ringfence
description: A firewall for memberlist gossip that stops rings from merging, without changing or restarting their pods
type: application
version: 0.5.0
appVersion: 0.5.0
# DaemonSets support maxSurge since 1.22. The chart needs it to start a new gateway before the old one stops.
# Without "-0", Helm would refuse versions with a suffix, such as v1.30.4-eks-a737599 and v1.30.4-gke.1348000.
kubeVersion: ">=1.22.0-0"
