apiVersion: v2
name: ringfence
description: A gossip firewall in front of every memberlist ring of a cluster, with no change to a pod
type: application
version: 0.2.0
appVersion: 0.2.0
# From 1.22 on a DaemonSet has maxSurge, by which a new gateway starts before the old one stops.
# Without "-0", Helm would refuse versions with a suffix, such as v1.30.4-eks-a737599 and v1.30.4-gke.1348000.
kubeVersion: ">=1.22.0-0"
