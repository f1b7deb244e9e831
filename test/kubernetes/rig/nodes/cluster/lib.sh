# Sourced. The hub is a network namespace with the bridge and the control plane; it has no uplink.
# Node N is 10.77.0.1N, its pods are in 10.77.N.0/24, Services in 10.96.0.0/16.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
export KC_NAME=${KC_NAME:-kc} KC_NODES=${KC_NODES:-2} KC_DIR=${KC_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/ringfence-nodes}
state=$KC_DIR/$KC_NAME.state tools=$KC_DIR/tools hub=$KC_NAME-hub
export PATH=$PATH:/usr/sbin:/sbin:$tools/conda/bin:$tools/usr/bin:$tools/bin KUBECONFIG=$state/kubeconfig

fail() { echo "$*" >&2; exit 1; }
in_hub() { nsenter --net="/run/netns/$hub" "$@"; }
hierarchies() { awk '$3 ~ /^cgroup2?$/ && $2 ~ "^/sys/fs/cgroup/" {print $2}' /proc/mounts; }

# await SECONDS WHAT COMMAND...
await() {
  local end=$((SECONDS + $1)) what=$2
  shift 2
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || fail "gave up waiting for $what; logs: $state/*/log"
    sleep 0.5
  done
}

make_cgroup() {
  local root file
  for root in $(hierarchies); do
    mkdir -p "$root/$1"
    [[ $root == */cpuset ]] || continue
    for file in cpuset.cpus cpuset.mems; do cat "$root/$1/../$file" >"$root/$1/$file"; done
  done
}

remove_cgroup() {
  local root
  for root in $(hierarchies); do [[ ! -d $root/$1 ]] || find "$root/$1" -depth -type d -exec rmdir {} + || return 1; done
}

# boot MACHINE ROLE ARGUMENT...: runs `init` as process 1 of new namespaces, in the network namespace and the cgroup of that name.
boot() {
  local machine=$1
  shift
  mkdir -p "$state/$machine/log"
  make_cgroup "$KC_NAME/$machine"
  (
    for root in $(hierarchies); do echo "$BASHPID" >"$root/$KC_NAME/$machine/cgroup.procs"; done
    echo "$BASHPID" >"$state/$machine/pid"
    exec setsid nsenter --net="/run/netns/$KC_NAME-$machine" unshare --mount --pid --uts --ipc --cgroup --fork --kill-child "$here/init" "$@"
  ) </dev/null >>"$state/$machine/log/init" 2>&1 &
}

# The id of a machine's process 1, if the recorded process is still the one that `boot` started.
init_of() {
  local pid
  pid=$(cat "$state/$1/pid" 2>/dev/null) && grep -qs ":/$KC_NAME/$1\$" "/proc/$pid/cgroup" && pgrep -P "$pid"
}

# As a power cut: with process 1 go all processes, mounts and pod namespaces. The disk stays.
halt() {
  local pid
  if pid=$(init_of "$1"); then kill -KILL "$pid"; fi
  await 60 "the end of $1" remove_cgroup "$KC_NAME/$1"
  rm -f "$state/$1/pid"
  [[ $1 == hub ]] || ip -n "$hub" link del "$1" 2>/dev/null || true
  ip netns del "$KC_NAME-$1" 2>/dev/null || true
}
