#!/bin/sh
# Makes sure that the system packages Skein uses are there, and says what it installs: `libatomic1` for Node; as
# root also crun and conmon, which run containers, iproute2 and nftables, which connect them, and a C compiler for
# the netlink addon; for others proot where they may make no namespaces. Without root it asks only for what nothing
# works without, and prints the command for it.
# With --tests also what the tests use, with --bench what the benchmarks of the load balancers use, with --proofs what
# the long proofs use besides.
set -eu
cd "$(dirname "$0")/.."

# npm puts node_modules/.bin first, where a package has a tool of its own named nft.
PATH=$(printf '%s' "$PATH" | tr ':' '\n' | grep -v node_modules | tr '\n' ':')/usr/sbin:/sbin

# Needs: nothing goes on without them. Wishes: what is not there is said, and what needs it is left out or has
# another way.
needs=''
wishes=''
has() { command -v "$1" >/dev/null 2>&1; }
need() { # need COMMAND PACKAGE
  has "$1" || needs="$needs $2"
}
wish() { # wish COMMAND PACKAGE
  has "$1" || wishes="$wishes $2"
}

ldconfig -p | grep -q 'libatomic\.so\.1' || needs="$needs libatomic1"

# What runs tasks. Containers are for root; other users' tasks are processes, which `unshare` gives their root.
is_root=$([ "$(id -u)" -ne 0 ] || echo yes)
if [ "$is_root" ]; then
  need crun crun
  need conmon conmon
  need ip iproute2
  need nft nftables
  need mount mount
  need nsenter util-linux
  [ -f "build/native/netlink-$(uname -m).node" ] || has gcc || has clang || wish cc 'gcc libc6-dev'
elif ! unshare --user --map-root-user --mount --pid --fork true 2>/dev/null; then
  need proot proot
  need busybox busybox-static
fi

# The demonstration image is made from it, else from Node, which is a hundred times as large.
case $needs in
  *busybox*) ;;
  *) wish busybox busybox-static ;;
esac

# The kernel of cluster-tests/guest is a package here; QEMU and its kernel are only unpacked, by that harness itself.
if [ "${1:-}" = --tests ] || [ "${1:-}" = --bench ]; then
  wish linux.uml user-mode-linux
  wish ipvsadm ipvsadm
  wish ps procps
  wish iptables-legacy iptables
  wish modprobe kmod
  wish curl curl
fi
if [ "${1:-}" = --bench ]; then
  need wrk wrk
  need cc 'gcc libc6-dev'
  need ipvsadm ipvsadm
fi
if [ "${1:-}" = --proofs ]; then
  need debootstrap debootstrap
  need mkfs.ext4 e2fsprogs
  wish skopeo skopeo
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

# Unquoted below: lists of names.
[ -n "$needs$wishes" ] || exit 0
if ! has apt-get; then
  echo "skein: please install with your package manager what Debian has in:$needs$wishes" >&2
elif [ -z "$is_root" ]; then
  echo "skein: system packages are missing. As root, run:" >&2
  echo "  apt-get update && apt-get install -y --no-install-recommends$needs$wishes" >&2
elif install_packages $needs $wishes; then
  exit 0
elif [ -n "$needs" ] && install_packages $needs; then
  # One of the wishes is not to be had here.
  needs=''
fi
if [ -n "$needs" ]; then
  echo "skein: cannot go on without:$needs" >&2
  exit 1
fi
echo "skein: going on without:$wishes" >&2
