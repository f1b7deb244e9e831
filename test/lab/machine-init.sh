#!/usr/bin/env bash
# machine-init.sh DISK: process 1 of a machine (machine.ts). It shuts the real machine out, and then becomes systemd.
set -euo pipefail
(($$ == 1)) || { echo "this runs in namespaces of its own only" >&2; exit 1; }
disk=$1

# It must not keep other hosts' network namespaces alive.
umount -l /run/netns

# The machine has only the units that a test installs, and the journal. Others would set up the real machine's kernel and devices.
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/units /run/dev
cp /lib/systemd/system/systemd-journald.{service,socket} /run/units
for target in sysinit network-online multi-user; do printf '[Unit]\nWants=systemd-journald.service\n' >"/run/units/$target.target"; done
mount --bind /run/units /lib/systemd/system
mount -t tmpfs tmpfs /lib/systemd/system-generators

# What it writes goes to its disk, which outlasts a power cut.
for folder in /etc /opt /usr/local /var; do
  mkdir -p "$disk/files$folder" "$disk/work$folder"
  mount -t overlay -o "lowerdir=$folder,upperdir=$disk/files$folder,workdir=$disk/work$folder" overlay "$folder"
done
mkdir -p "$disk/units"
mount --bind "$disk/units" /etc/systemd/system

mount -t tmpfs -o mode=755 tmpfs /run/dev
cp -a /dev/{null,zero,full,random,urandom,tty} /run/dev
mkdir /run/dev/pts
mount -t devpts -o newinstance devpts /run/dev/pts
ln -s pts/ptmx /run/dev/ptmx
ln -s /proc/self/fd /run/dev/fd
mount --move /run/dev /dev
mount -t proc proc /proc
mount --bind /proc/sys/net /proc/sys/net
mount --rbind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
umount -l /sys
mount -t sysfs -o ro sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs tmpfs /tmp
mount -o remount,bind,ro /
exec setpriv --bounding-set -sys_module,-sys_time,-sys_boot,-sys_rawio \
  env -i container=lab /lib/systemd/systemd --unit=multi-user.target
