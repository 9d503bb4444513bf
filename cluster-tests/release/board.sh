#!/bin/sh
# The init process of an emulated board. It runs a service with the installed Skein, then powers
# off.
export PATH=/usr/sbin:/usr/bin HOME=/root
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t devtmpfs dev /dev
mkdir -p /dev/pts /dev/shm
mount -t devpts pts /dev/pts
mount -t tmpfs shm /dev/shm
mount -t tmpfs run /run
mkdir -p /run/lock
ip link set lo up

at() { echo "[$(cut -d ' ' -f 1 /proc/uptime) s] $*"; }

try() {
  set -e
  at "$(uname -srm)"
  skein --version
  at daemon
  skein daemon --offline >/root/daemon.log 2>&1 &
  timeout 300 sh -c 'until curl -sf --unix-socket /run/skein/skein.sock http://skein/_ping >/dev/null; do sleep 1; done'
  at info
  skein info | grep -E 'Version|Balancer|Executor'
  skein swarm init >/dev/null
  at image
  skein image load --input /web.tar
  at service
  skein service create --detach --name web --publish 8080:80 web:1
  at curl
  timeout 600 sh -c 'until curl -sf http://127.0.0.1:8080/; do sleep 1; done'
  crun list
  at 'the service answers'
}
(try) || { echo "failed with $?"; tail -20 /root/daemon.log; }
sync
busybox poweroff -f
