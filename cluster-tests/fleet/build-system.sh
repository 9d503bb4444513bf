#!/bin/sh
# Builds a bare Debian in FOLDER/root, with systemd, sshd and a user `admin` who may use sudo. Skein's
# dependencies are not installed, but a local apt repository has them. Usage: build-system.sh FOLDER
set -eu
. "$(dirname "$0")/../guest/apt-proxy.sh"
target=$1
mkdir -p "$target"
exec 9>"$target/lock"
flock 9
# The result is kept until this script changes.
! cmp -s "$0" "$target/complete" || exit 0
rm -rf --one-file-system "$target/root" "$target/disk" "$target/complete" "$target"/key*

root=$target/root
installed=systemd,systemd-sysv,dbus,openssh-server,sudo,curl,kmod,procps,busybox-static
# The mount namespace ensures that debootstrap leaves no mounts behind.
unshare --mount debootstrap --variant=minbase --include=$installed bookworm "$root" >"$target/log" ||
  { tail -5 "$target/log" >&2; exit 1; }

chroot "$root" apt-get clean
chroot "$root" apt-get update -qq
chroot "$root" apt-get install -qq --download-only --no-install-recommends \
  crun conmon iproute2 nftables apparmor libatomic1 restic >>"$target/log"
repository=$root/var/local/packages
mkdir "$repository"
for package in "$root"/var/cache/apt/archives/*.deb; do
  # apt would decode the escaped colon in some names.
  name=$(dpkg-deb --field "$package" Package).deb
  dpkg-deb --field "$package"
  printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$name" "$(stat -c %s "$package")" \
    "$(sha256sum <"$package" | cut -d' ' -f1)"
  mv "$package" "$repository/$name"
done >"$repository/Packages"
echo 'deb [trusted=yes] file:/var/local/packages ./' >"$root/etc/apt/sources.list"
rm -rf "$root"/var/lib/apt/lists/* "$root"/var/cache/apt/*.bin
: >"$root/etc/resolv.conf"
: >"$root/etc/machine-id"

ssh-keygen -q -t ed25519 -N '' -C '' -f "$target/key"
chroot "$root" useradd --create-home --shell /bin/bash admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' >"$root/etc/sudoers.d/admin"
for home in root home/admin; do
  install -D -m 644 "$target/key.pub" "$root/$home/.ssh/authorized_keys"
done

# The timers would add load at random times.
chroot "$root" systemctl --quiet mask getty.target apt-daily.timer apt-daily-upgrade.timer \
  dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer systemd-binfmt.service \
  systemd-firstboot.service systemd-modules-load.service systemd-sysctl.service
cp "$0" "$target/complete"
