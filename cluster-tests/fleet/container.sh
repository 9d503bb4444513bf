#!/bin/sh
# Boots a Debian root with systemd in private namespaces. It gets its own /dev and cgroup, and cannot
# change kernel settings outside its network namespace. Usage: container.sh HOSTNAME FOLDER
#
# SYSTEM is the root, and FOLDER keeps the files that it changes. CGROUPS lists the parents of its
# cgroups. The caller provides all other namespaces.
set -eu
if [ -n "${CGROUPS:-}" ]; then
  # Each boot gets new cgroups, because the previous ones have children.
  for parent in $CGROUPS; do echo 0 >"$(mktemp -d "$parent/boot-XXXXXX")/cgroup.procs"; done
  CGROUPS='' exec unshare --cgroup sh "$0" "$@"
fi
name=$1 folder=$2
hostname "$name"
mkdir -p "$folder/changes/etc" "$folder/work" "$folder/root" "$folder/state"
echo "$name" >"$folder/changes/etc/hostname"
printf '127.0.0.1 localhost %s\n' "$name" >"$folder/changes/etc/hosts"
mount -t overlay overlay "$folder/root" -o "lowerdir=$SYSTEM,upperdir=$folder/changes,workdir=$folder/work"
cd "$folder/root"
# The root of a task is an overlay, whose upper directory cannot be on another overlay.
[ -e "$folder/state/dpkg" ] || cp -a var/lib/. "$folder/state"
mount --bind "$folder/state" var/lib

mount -t proc proc proc
for path in proc/sys proc/sys/net; do mount --bind $path $path; done
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sys sys
if [ -e /sys/fs/cgroup/cgroup.procs ]; then
  mount -t cgroup2 cgroup sys/fs/cgroup
else
  mount -t tmpfs -o mode=755 cgroup sys/fs/cgroup
  grep '^[^ ]* /sys/fs/cgroup/' /proc/mounts | grep -v cpuset | while read -r _ path type options _; do
    mkdir ".$path"
    mount -t "$type" -o "$options" cgroup ".$path"
  done
  # Otherwise systemd would create hierarchies for the controllers that the host does not use.
  mount -o remount,ro sys/fs/cgroup
fi
mount -t tmpfs -o mode=755 dev dev
mkdir dev/net dev/pts
cp -a --parents /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/net/tun .
mount -t devpts -o newinstance,ptmxmode=666,gid=5 pts dev/pts
ln -s pts/ptmx dev/ptmx
# The kernel's own boot ID would hide a reboot.
cat /proc/sys/kernel/random/uuid >dev/.boot_id
mount --bind dev/.boot_id proc/sys/kernel/random/boot_id

mkdir -p old
pivot_root . old
umount --lazy old
mount --make-rshared /
exec env -i container=other setpriv --bounding-set -sys_module,-sys_time,-sys_rawio /lib/systemd/systemd
