#!/bin/busybox sh
# PID 1 of a Debian guest, running in its initial RAM disk. It mounts the disk and the host's folders, copies the files
# that the host prepared in `overlay`, and starts systemd.
/bin/busybox --install -s /bin
set -e
mkdir -p /proc /dev /disk
mount -t proc proc /proc
mount -t devtmpfs dev /dev
for module in /modules/*.ko; do [ ! -e "$module" ] || insmod "$module"; done

# share TAG HOST-PATH TARGET ro|rw CACHE
if [ -e /dev/ubda ]; then
  mount -t ext4 /dev/ubda /disk
  share() { mkdir -p "$3" && mount -t hostfs -o "$4" "$1" /layer && mount --bind "/layer$2" "$3" && umount /layer; }
  mkdir /layer
else
  mount -t ext4 /dev/vda /disk
  share() { mkdir -p "$3" && mount -t 9p -o "trans=virtio,version=9p2000.L,msize=262144,$4,cache=$5" "$1" "$3"; }
fi
share host / /disk/mnt/host ro loose
share share "$skein_share" /disk/mnt/share rw none
share modules "$skein_modules" "/disk/usr/lib/modules/$(uname -r)" ro loose

if [ ! -e /disk/etc/systemd/system/test-agent.service ]; then cp -R /disk/mnt/share/overlay/. /disk/; fi
exec switch_root -c /dev/console /disk /lib/systemd/systemd
