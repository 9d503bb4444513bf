#!/bin/sh
# Installs the system packages that Skein uses, and prints their names first.
#
# Node needs libatomic1. Root also gets crun and conmon to run containers, iproute2 and nftables to connect them, and
# a C compiler for the netlink addon. Other users need proot if they cannot create namespaces. Without root, the
# script installs nothing and prints the command to run instead.
#
#   --tests        also install the packages that `npm test` uses
#   --integration  also install those, and the packages that the integration tests use
#   --bench        also install the packages that the load balancer benchmarks use
#   --extended     also install the packages that the extended tests use (--proofs is an alias)
set -eu
cd "$(dirname "$0")/.."

# npm puts node_modules/.bin at the front of PATH, and one package there has an unrelated tool
# named nft.
PATH=$(printf '%s' "$PATH" | tr ':' '\n' | grep -v node_modules | tr '\n' ':')/usr/sbin:/sbin

# A missing required package is an error. A missing optional package is only reported: whatever uses it is skipped or
# has a fallback.
required=''
optional=''
has() { command -v "$1" >/dev/null 2>&1; }
require() { # require COMMAND PACKAGE
  has "$1" || required="$required $2"
}
recommend() { # recommend COMMAND PACKAGE
  has "$1" || optional="$optional $2"
}

ldconfig -p | grep -q 'libatomic\.so\.1' || required="$required libatomic1"

# Root runs tasks as containers. Other users run them as processes, which get their root directory through `unshare`.
is_root=$([ "$(id -u)" -ne 0 ] || echo yes)
if [ "$is_root" ]; then
  require crun crun
  require conmon conmon
  require ip iproute2
  require nft nftables
  require mount mount
  require nsenter util-linux
  [ -f "build/native/netlink-$(uname -m).node" ] || has gcc || has clang || recommend cc 'gcc libc6-dev'
elif ! unshare --user --map-root-user --mount --pid --fork true 2>/dev/null; then
  require proot proot
  require busybox busybox-static
fi

# The demo image is built from BusyBox. The fallback is Node, which is a hundred times larger.
case $required in
  *busybox*) ;;
  *) recommend busybox busybox-static ;;
esac

if [ "${1:-}" = --tests ] || [ "${1:-}" = --integration ] || [ "${1:-}" = --bench ]; then
  recommend ps procps
  recommend curl curl
fi
# The guest tests (cluster-tests/guest) need the User-mode Linux package. They download and unpack
# QEMU and its kernel themselves.
if [ "${1:-}" = --integration ] || [ "${1:-}" = --bench ]; then
  recommend linux.uml user-mode-linux
  recommend ipvsadm ipvsadm
  recommend iptables-legacy iptables
  recommend modprobe kmod
  recommend keepalived keepalived
  recommend restic restic
fi
if [ "${1:-}" = --bench ]; then
  require wrk wrk
  require cc 'gcc libc6-dev'
  require ipvsadm ipvsadm
fi
if [ "${1:-}" = --extended ] || [ "${1:-}" = --proofs ]; then
  require debootstrap debootstrap
  require mkfs.ext4 e2fsprogs
  recommend skopeo skopeo
  recommend keepalived keepalived
  recommend restic restic
fi

install_packages() { # install_packages PACKAGE...
  echo "skein: installing system packages: $*"
  export DEBIAN_FRONTEND=noninteractive
  log=$(mktemp)
  if { apt-get update && apt-get install -y --no-install-recommends "$@"; } >"$log" 2>&1; then
    rm -f "$log"
    return
  fi
  cat "$log" >&2
  rm -f "$log"
  return 1
}

# The package lists are unquoted below so that the shell splits them into names.
[ -n "$required$optional" ] || exit 0
if ! has apt-get; then
  echo "skein: use your package manager to install the equivalents of these Debian packages:$required$optional" >&2
elif [ -z "$is_root" ]; then
  echo "skein: system packages are missing. As root, run:" >&2
  echo "  apt-get update && apt-get install -y --no-install-recommends$required$optional" >&2
elif install_packages $required $optional; then
  exit 0
elif [ -n "$required" ] && install_packages $required; then
  # The required packages are installed, but an optional one is unavailable.
  required=''
fi
if [ -n "$required" ]; then
  echo "skein: required packages are missing:$required" >&2
  exit 1
fi
echo "skein: continuing without these optional packages:$optional" >&2
