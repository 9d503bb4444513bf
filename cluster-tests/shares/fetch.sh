#!/bin/sh
# Downloads the NFS server tools and Samba and unpacks them into a folder. Usage: fetch.sh FOLDER
set -eu
. "$(dirname "$0")/../guest/apt-proxy.sh"
target=$1
[ ! -e "$target/complete" ] || exit 0
command -v apt-get >/dev/null 2>&1 || { echo "apt-get is required to fetch the servers" >&2; exit 1; }
apt-get update -qq || echo "apt-get update failed; using the existing package lists" >&2
# Include the dependencies that this machine lacks.
names=$(apt-get install -s --no-install-recommends nfs-kernel-server samba | sed -n 's/^Inst \([^ ]*\) .*/\1/p')
mkdir -p "$target"
sh "$(dirname "$0")/../guest/unpack-packages.sh" "$target" $names
touch "$target/complete"
