#!/bin/bash
# The part of run.sh that runs in private namespaces. It builds a root file system on top of the
# minimal Debian, and then either runs try.sh in it or boots it to run booted.sh.
set -euo pipefail
cache=$SKEIN_INSTALL_PLACE
here=$(readlink -f "$(dirname "$0")")
cp "$here/try.sh" "$here/main-job.sh" "$here/booted.sh" "$cache/work/given/"

ip link set lo up
machine=$cache/work/machine
mkdir -p "$machine"
# Installed files are written to memory.
mount -t tmpfs tmpfs "$machine"
mkdir "$machine"/{changes,work,root}
mount -t overlay overlay "$machine/root" \
  -o "lowerdir=$cache/minimal,upperdir=$machine/changes,workdir=$machine/work"
cd "$machine/root"
mkdir -p given npm old
mount --bind "$cache/work/given" given
mount --bind "$SKEIN_INSTALL_TOOLS" usr/local
cp -r "$SKEIN_INSTALL_PACKAGES/." npm
if [ "$1" = systemd ]; then
  chroot . apt-get install -qq /given/skein.deb >/dev/null
  exec "$here/../../node_modules/.bin/node" "$here/boot.ts" "$PWD"
fi
mount --rbind /dev dev
mount --rbind /sys sys
mount -t proc proc proc
mount -t tmpfs tmpfs run
pivot_root . old
umount --lazy old
exec env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin npm_config_offline=true \
  npm_config_cache=/npm npm_config_loglevel=error bash /given/try.sh "$1"
