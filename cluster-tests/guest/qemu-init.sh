#!/bin/busybox sh
# PID 1 of a QEMU guest, running in its initial RAM disk. It loads the modules needed to reach the
# host's files over 9p, mounts an in-memory overlay on them (like `uml-init.sh`) and switches to
# it. The host's second share is the control folder, whose `system` file may name another Debian
# root to boot with systemd.
busybox=/bin/busybox
$busybox mkdir -p /proc /layers /control
$busybox mount -t proc proc /proc
for module in /modules/*; do $busybox insmod "$module"; done
$busybox mount -t tmpfs -o size=75% memory /layers
$busybox mkdir /layers/host /layers/changes /layers/work /layers/root
transport=trans=virtio,version=9p2000.L
$busybox mount -t 9p -o $transport,msize=262144,cache=loose,ro host /layers/host
$busybox mount -t 9p -o $transport,cache=none control /control
system=$($busybox cat /control/system)
$busybox mount -t overlay -o "lowerdir=/layers/host$system",upperdir=/layers/changes,workdir=/layers/work root /layers/root
cd /layers/root || exit 1

$busybox mount -t proc proc proc
$busybox mount -t sysfs sys sys
$busybox mount -t cgroup2 cgroup sys/fs/cgroup
$busybox mount -t devtmpfs dev dev
$busybox mkdir -p dev/pts dev/shm
$busybox mount -t devpts pts dev/pts
$busybox mount -t tmpfs shm dev/shm
$busybox mount -t tmpfs run run
$busybox mkdir -p run/netns run/lock run/skein-guest
$busybox mount --move /control run/skein-guest
number=0
while read -r folder; do
  [ -n "$folder" ] || continue
  $busybox mkdir -p ".$folder"
  $busybox mount -t 9p -o $transport,cache=none "writable$number" ".$folder"
  number=$((number + 1))
done <run/skein-guest/writable
modules=lib/modules/$($busybox uname -r)
$busybox mkdir -p "$modules"
$busybox mount --bind "/layers/host$($busybox cat run/skein-guest/module-folder)" "$modules"

# Find the virtio serial ports by name.
for port in sys/class/virtio-ports/*; do
  case $($busybox cat "$port/name") in
    stdout) out=/dev/${port##*/} ;;
    stderr) err=/dev/${port##*/} ;;
  esac
done
session="/bin/sh /run/skein-guest/session.sh /run/skein-guest $out $err"
[ -n "$system" ] || exec $busybox switch_root -c /dev/console /layers/root $session

units=run/systemd/system
$busybox mkdir -p $units/multi-user.target.wants
printf '[Service]\nExecStart=%s\n' "$session" >$units/skein-guest.service
$busybox ln -s ../skein-guest.service $units/multi-user.target.wants/
exec $busybox switch_root -c /dev/console /layers/root /lib/systemd/systemd
