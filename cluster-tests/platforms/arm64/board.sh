#!/bin/bash
# The init process of an emulated board. It runs containers and a service with the installed Skein, then powers off.
export PATH=/usr/sbin:/usr/bin HOME=/root
if [ $# = 0 ]; then
  mkdir /new
  mount -t tmpfs root /new
  cp -a /bin /sbin /lib /usr /etc /var /root /init /new/
  mkdir /new/{proc,sys,dev,run,tmp}
  exec busybox switch_root /new /init moved
fi
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t devtmpfs dev /dev
mkdir -p /dev/pts /dev/shm
ln -s /proc/self/fd /dev/fd
ln -s /proc/self/fd/0 /dev/stdin
mount -t devpts pts /dev/pts
mount -t tmpfs shm /dev/shm
mount -t tmpfs run /run
mkdir -p /run/lock
ip link set lo up
ip link add eth0 up type dummy
ip address add 192.0.2.2/24 dev eth0
ip route add default via 192.0.2.1
cd /root

step() { echo "[$SECONDS s] $*"; }
replicas_answering() { [ "$(curl -fsS --max-time 20 http://192.0.2.2:8080/{,,,} | sort -u | wc -l)" = "$1" ]; }
(
  set -euo pipefail
  . ./assertions.sh
  step "$(uname -srm), $(grep -m 1 KernelPageSize /proc/self/smaps)"
  is "$(grep -m 1 KernelPageSize /proc/self/smaps)" '* 16 kB'
  skein daemon --offline >daemon.log 2>&1 &
  eventually api /_ping
  api /images/load --data-binary @hello.tar
  for check in exec out-of-memory pause; do
    step $check
    . ./$check.sh
  done
  step service
  api /swarm/init -d '{}'
  skein service create --detach --name web --replicas 2 --publish 8080:80 hello:1
  eventually replicas_answering 2
  is "$(api /info | jq -c .DriverStatus)" '*"Balancer","ipvs"*'
  echo 'all checks passed'
)
[ $? = 0 ] || tail -n 20 daemon.log
busybox poweroff -f
