#!/bin/busybox sh
# PID 1 of a QEMU guest, running in its initial RAM disk. It loads the modules needed to reach the
# host's files over 9p, mounts an in-memory overlay on them (like `uml-init.sh`) and switches to
# it. The host's second share is the control folder, whose `system` file may name another Debian
# root to boot with systemd.
box=/bin/busybox
$box mkdir -p /proc /layers /control
$box mount -t proc proc /proc
for module in /modules/*; do $box insmod "$module"; done
$box mount -t tmpfs -o size=75% memory /layers
$box mkdir /layers/host /layers/changes /layers/work /layers/root
transport=trans=virtio,version=9p2000.L
$box mount -t 9p -o $transport,msize=262144,cache=loose,ro host /layers/host
$box mount -t 9p -o $transport,cache=none control /control
system=$($box cat /control/system)
$box mount -t overlay -o "lowerdir=/layers/host$system",upperdir=/layers/changes,workdir=/layers/work root /layers/root
cd /layers/root || exit 1

$box mount -t proc proc proc
$box mount -t sysfs sys sys
$box mount -t cgroup2 cgroup sys/fs/cgroup
$box mount -t devtmpfs dev dev
$box mkdir -p dev/pts dev/shm
$box mount -t devpts pts dev/pts
$box mount -t tmpfs shm dev/shm
$box mount -t tmpfs run run
$box mkdir -p run/netns run/lock run/skein-guest
$box mount --move /control run/skein-guest
number=0
while read -r folder; do
  [ -n "$folder" ] || continue
  $box mkdir -p ".$folder"
  $box mount -t 9p -o $transport,cache=none "writable$number" ".$folder"
  number=$((number + 1))
done <run/skein-guest/writable
modules=lib/modules/$($box uname -r)
$box mkdir -p "$modules"
$box mount --bind "/layers/host$($box cat run/skein-guest/module-folder)" "$modules"

# Find the virtio serial ports by name.
for port in sys/class/virtio-ports/*; do
  case $($box cat "$port/name") in
    stdout) out=/dev/${port##*/} ;;
    stderr) err=/dev/${port##*/} ;;
  esac
done
session="/bin/sh /run/skein-guest/session.sh /run/skein-guest $out $err"
[ -n "$system" ] || exec $box switch_root -c /dev/console /layers/root $session

units=run/systemd/system
$box mkdir -p $units/multi-user.target.wants
printf '[Service]\nExecStart=%s\n' "$session" >$units/skein-guest.service
$box ln -s ../skein-guest.service $units/multi-user.target.wants/
exec $box switch_root -c /dev/console /layers/root /lib/systemd/systemd
