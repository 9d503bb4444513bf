#!/bin/sh
# Unpacks QEMU and a stock Debian kernel into a folder; nothing is installed. Usage: qemu-fetch.sh FOLDER
#
# It downloads what apt would install, so libraries that are already installed are skipped. The
# unpacked programs find the downloaded libraries through LD_LIBRARY_PATH. The file `complete` is
# written last and holds the kernel release.
set -eu
. "$(dirname "$0")/apt-proxy.sh"
target=$1
[ ! -s "$target/complete" ] || exit 0
command -v apt-get >/dev/null 2>&1 || { echo "apt-get is required to fetch QEMU and a kernel" >&2; exit 1; }
mkdir -p "$target"
# If another process is already fetching, wait for it and reuse its result.
exec 9>"$target/lock"
flock 9
[ ! -s "$target/complete" ] || exit 0

apt-get update -qq || echo "apt-get update failed; using the existing package lists" >&2
kernel=$(apt-cache depends linux-image-amd64 | sed -n 's/^ *Depends: \(linux-image-[^ ]*\)$/\1/p' | head -n 1)
[ -n "$kernel" ] || { echo "apt cannot find linux-image-amd64" >&2; exit 1; }
names=$(apt-get install -s --no-install-recommends qemu-system-x86 | sed -n 's/^Inst \([^ ]*\) .*/\1/p')
# QEMU loads these from its own directory, so fetch them even if they are installed.
always='qemu-system-x86 qemu-system-common qemu-system-data seabios'

sh "$(dirname "$0")/unpack-packages.sh" "$target" $names $always "$kernel"
release=${kernel#linux-image-}
modules=$target/root/lib/modules/$release
[ -d "$modules" ] || modules=$target/root/usr/lib/modules/$release
depmod -b "${modules%/lib/modules/*}" "$release"
printf '%s\n' "$release" >"$target/complete"
