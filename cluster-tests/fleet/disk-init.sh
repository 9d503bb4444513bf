#!/bin/busybox sh
# PID 1 of a guest with a disk, running in its initial RAM disk. It takes the variables `name` and
# `address` from the kernel's command line, and boots systemd from the disk.
busybox=/bin/busybox
$busybox mkdir -p /proc /dev /disk
$busybox mount -t proc proc /proc
$busybox mount -t devtmpfs dev /dev
for module in /modules/*; do $busybox insmod "$module"; done
$busybox mount -t ext4 /dev/vda /disk
modules=/disk/usr/lib/modules/$($busybox uname -r)
$busybox mkdir -p "$modules"
$busybox mount -t 9p -o trans=virtio,version=9p2000.L,msize=262144,cache=loose,ro modules "$modules"

echo "$name" >/disk/etc/hostname
echo "127.0.0.1 localhost $name" >/disk/etc/hosts
$busybox ip address add "$address/24" dev eth0
$busybox ip link set eth0 up
$busybox ip route add default via "${address%.*}.254"
exec $busybox switch_root -c /dev/console /disk /lib/systemd/systemd
