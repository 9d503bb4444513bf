#!/bin/bash
# Prints the path of a folder with a Debian root, `root`, and a disk image of it, `disk`. The system has systemd and
# what the Skein package depends on or recommends. A bare one has only systemd and sshd, and no package repository.
# Usage: disk.sh full|bare SUITE [EXTRA-PACKAGE...]
set -euo pipefail
. "$(dirname "$0")/cache.sh"
kind=$1 suite=$2
shift 2

packages=systemd,systemd-sysv,udev,dbus,kmod
case $kind in
  full) packages+=,apparmor,procps,curl,jq,busybox-static,ipvsadm,crun,conmon,iproute2,nftables,catatonit,buildah,mount,passwd,libstdc++6 ;;
  bare) packages+=,openssh-server ;;
  *) echo "unknown kind of disk: $kind" >&2; exit 2 ;;
esac

build_base() {
  install_missing mmdebstrap debian-archive-keyring e2fsprogs
  # mmdebstrap does not read this machine's settings for its mirror and proxy.
  apt-config dump | grep -E '^Acquire::(Check-|https?::)' >apt.conf || true
  unshare --mount mmdebstrap --aptopt="$PWD/apt.conf" --mode=root --variant=apt --include=$packages --keyring=$keyring \
    --dpkgopt='path-exclude=/usr/share/'{doc,man,locale}'/*' --dpkgopt=force-unsafe-io \
    "$suite" root "deb $(mirror) $suite main"
  chroot root systemctl enable systemd-networkd
  # The timers would add load at random times.
  chroot root systemctl mask getty.target apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer fstrim.timer \
    systemd-firstboot.service
  # Each boot compiles every AppArmor profile, so keep only those of the container tools.
  [ $kind = bare ] || find root/etc/apparmor.d -maxdepth 1 -type f ! -name crun ! -name runc ! -name buildah -delete
  make_disk
}

# add_packages BASE PACKAGE...
add_packages() {
  cp -a "$1/root" root
  cp /etc/resolv.conf /etc/hosts root/etc/
  printf '#!/bin/sh\nexit 101\n' | install /dev/stdin root/usr/sbin/policy-rc.d
  unshare --mount --pid --fork sh -ec 'mount -t proc proc root/proc
    chroot root apt-get update -qq
    chroot root apt-get install -y -qq --no-install-recommends "$@"
    chroot root apt-get clean' install "${@:2}"
  rm root/usr/sbin/policy-rc.d
  make_disk
}

make_disk() {
  [ $kind != bare ] || rm -rf root/etc/apt/sources.list* root/var/lib/apt/lists/*
  : >root/etc/resolv.conf
  : >root/etc/machine-id
  mke2fs -q -t ext4 -d root disk 8G
}

base=$(cached "$suite" "$packages $(declare -f build_base make_disk)" build_base)
if [ $# = 0 ]; then
  echo "$base"
else
  cached "$suite-extra" "$base $* $(declare -f add_packages)" add_packages "$base" "$@"
fi
