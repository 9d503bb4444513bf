#!/bin/bash
# Runs containers on an emulated arm64 board with Debian 13 and 16 KiB pages, like a Raspberry Pi 5. The board has no
# systemd: its programs cannot run here, so its packages are only unpacked. `board.sh` is its init.
set -euo pipefail
. "$(dirname "$0")/../debian/cache.sh"
if [ $# -gt 1 ] || [ "${1:-}" = --help ]; then
  echo 'Usage: cluster-tests/platforms/arm64/run.sh [PACKAGE]'
  echo 'Test an arm64 Debian package in QEMU, or by default the executable of this checkout with its programs. Requires root.'
  [ "$1" = --help ] && exit 0 || exit 2
fi
package=${1:+$(realpath "$1")}
cd "$here/../../.."

install_missing qemu-system-arm busybox-static gcc-aarch64-linux-gnu libc6-dev-arm64-cross \
  libstdc++6-arm64-cross qemu-user >&2
[ -n "$package" ] || executable=$(npm run -s executable -- --arch arm64)

unpack_system() {
  use_suite trixie arm64
  apt-get install -qq --download-only --no-install-recommends base-files bash dash coreutils grep sed util-linux mount \
    libstdc++6 curl jq crun conmon iproute2 nftables ipvsadm busybox-static kmod
  unpack base-files
  printf 'root:x:0:0:root:/root:/bin/sh\n' >root/etc/passwd
  printf 'root:x:0:\n' >root/etc/group
  rm -r apt
}
system=$(cached trixie-arm64 "$(declare -f unpack_system)" unpack_system)/root
kernel=$(bash "$here/../debian/kernel.sh" arm64)

work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
board=$work/board
cp -a "$system" "$board"
cp -a "$kernel/root/usr/lib/modules" "$board/usr/lib/"
if [ -n "$package" ]; then
  dpkg-deb --fsys-tarfile "$package" | tar -x -C "$board" --keep-directory-symlink
else
  install "$executable" "$board/usr/bin/skein"
  rm "$board"/usr/{bin/crun,bin/conmon,sbin/nft}
fi
install "$here/board.sh" "$board/init"
cp "$here/../debian/assertions.sh" "$here"/../checks/{exec,out-of-memory,pause}.sh "$board/root/"
node_modules/.bin/node scripts/make-image.ts "$board/root/hello.tar" hello:1 "$system/usr/bin/busybox" arm64 >/dev/null
# The whole system is the initial RAM disk. Containers cannot pivot out of that, so `board.sh` moves it to a tmpfs.
(cd "$board" && find . | busybox cpio -o -H newc 2>/dev/null) >"$work/ram-disk"

timeout 3000 qemu-system-aarch64 -M virt -cpu cortex-a76 -m 3072 -accel tcg \
  -nodefaults -display none -monitor none -no-reboot -serial stdio \
  -kernel "$kernel/linux" -initrd "$work/ram-disk" \
  -append 'console=ttyAMA0 quiet panic=-1 norandmaps init_on_alloc=0 mitigations=off' </dev/null | tee "$work/console"
grep -q '^all checks passed' "$work/console"
