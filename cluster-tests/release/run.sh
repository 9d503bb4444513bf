#!/bin/bash
# Boots Debian's arm64 kernel on an emulated board with a minimal Debian and the Skein package, and
# runs a service there (`board.sh`).
set -euo pipefail

if [ $# -ne 1 ] || [ "$1" = --help ]; then
  cat <<'TEXT'
Usage: cluster-tests/release/run.sh PACKAGE

Run a service on an emulated arm64 board. Build PACKAGE with `npm run executable -- --arch arm64 --debian`.
Requires root on amd64 or arm64. Takes about two minutes of CPU time, and longer on the first run.
TEXT
  [ "${1:-}" = --help ] && exit 0 || exit 2
fi
package=$(realpath "$1")
cd "$(dirname "$0")/../.."

missing=''
command -v debootstrap >/dev/null || missing="$missing debootstrap"
command -v qemu-system-aarch64 >/dev/null || missing="$missing qemu-system-arm"
command -v busybox >/dev/null || missing="$missing busybox-static"
if [ -n "$missing" ]; then
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $missing >/dev/null
fi

# The Debian files are cached here, so a second run downloads nothing.
cache=${SKEIN_BOARD_PLACE:-/var/tmp/skein-board}
mkdir -p "$cache"
exec 9>"$cache/lock"
flock -n 9 || { echo "another run uses $cache" >&2; exit 1; }
work=$cache/work
trap 'rm -rf --one-file-system "$work"' EXIT
rm -rf --one-file-system "$work"
mkdir "$work"

unpack() { # unpack PACKAGE FOLDER
  dpkg-deb --fsys-tarfile "$1" | tar -x -C "$2" --keep-directory-symlink
}

if [ ! -d "$cache/debian" ]; then
  echo 'building the minimal Debian'
  system=ca-certificates,curl,crun,conmon,iproute2,nftables,busybox-static,kmod,linux-image-cloud-arm64
  # Run only the first stage. arm64 programs cannot run here, so packages are unpacked but not
  # configured.
  unshare --mount debootstrap --arch=arm64 --foreign --variant=minbase --include=$system bookworm "$work/debian" \
    >"$cache/log" || { tail -5 "$cache/log" >&2; exit 1; }
  for part in "$work"/debian/var/cache/apt/archives/*.deb; do unpack "$part" "$work/debian"; done
  rm -rf "$work"/debian/var/cache/apt/archives "$work/debian/debootstrap" "$work/debian/proc"
  mkdir "$work/debian/proc"
  printf 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n' >"$work/debian/etc/passwd"
  printf 'root:x:0:\nnogroup:x:65534:\n' >"$work/debian/etc/group"
  depmod -b "$work/debian" "$(ls "$work/debian/usr/lib/modules")"
  mv "$work/debian" "$cache/debian"
fi
release=$(ls "$cache/debian/usr/lib/modules")

# The kernel needs modules from the initial RAM disk to access its disk.
mkdir -p "$work"/ram/{bin,modules,root}
cp "$cache/debian/bin/busybox" "$work/ram/bin/"
number=10
for module in virtio_pci virtio_blk; do
  modprobe -d "$cache/debian" -S "$release" --show-depends $module
done | awk '/^insmod/ && !seen[$2]++ { print $2 }' | while read -r file; do
  cp "$file" "$work/ram/modules/$number-${file##*/}"
  number=$((number + 1))
done
cat >"$work/ram/init" <<'INIT'
#!/bin/busybox sh
for module in /modules/*; do /bin/busybox insmod "$module"; done
/bin/busybox mkdir -p /dev
/bin/busybox mount -t devtmpfs dev /dev
/bin/busybox mount -t ext4 /dev/vda /root
exec /bin/busybox switch_root /root /board.sh
INIT
chmod 755 "$work/ram/init"
(cd "$work/ram" && find . | busybox cpio -o -H newc 2>/dev/null | gzip -1) >"$work/ram.gz"

cp -a "$cache/debian" "$work/board"
unpack "$package" "$work/board"
install -m 755 cluster-tests/release/board.sh "$work/board/board.sh"
node_modules/.bin/node scripts/make-image.ts "$work/board/web.tar" web:1 "$cache/debian/bin/busybox" arm64 >/dev/null
truncate -s 1500M "$work/disk"
mkfs.ext4 -q -d "$work/board" "$work/disk"

# A Raspberry Pi 4 has this processor.
timeout 1800 qemu-system-aarch64 -M virt -cpu cortex-a72 -smp 2 -m 1024 -accel tcg,thread=multi \
  -nodefaults -display none -monitor none -no-reboot -serial stdio \
  -kernel "$cache/debian/boot/vmlinuz-$release" -initrd "$work/ram.gz" -append 'console=ttyAMA0 quiet panic=-1' \
  -drive "file=$work/disk,format=raw,if=none,id=disk,cache=unsafe" -device virtio-blk-pci,drive=disk \
  </dev/null | tee "$cache/log"
grep -q 'the service answers' "$cache/log"
