#!/bin/bash
# Runs the README's commands on HEAD in a container with Docker's default capabilities, as users do
# in CI, in cloud workspaces and on a Mac. The container has only a loopback interface, so this
# script downloads everything beforehand.
set -euo pipefail

usage() {
  cat <<'TEXT'
Usage: cluster-tests/container/run.sh [OPTIONS] [-- COMMAND...]

Run COMMAND (default: npm run quickstart) on a fresh clone in a default container of Debian's docker.io. Requires
root and amd64 or arm64; a temporary Docker daemon is started for the run.

  --user           Run as an ordinary user
  --cap-add NAME   Add a capability to Docker's default set (repeatable)
  --npm VERSION    Version of npm in the container (default: latest)
  --help           Show this help
TEXT
}

user='' npm=latest cap_flags=()
while [ $# -gt 0 ]; do
  case $1 in
    --user) user=ann ;;
    --cap-add | --npm)
      [ $# -gt 1 ] || { echo "$1 needs a value" >&2; exit 2; }
      if [ "$1" = --npm ]; then npm=$2; else cap_flags+=(--cap-add "$2"); fi
      shift ;;
    --help) usage; exit 0 ;;
    --) shift; break ;;
    *) echo "unknown option: $1" >&2; usage >&2; exit 2 ;;
  esac
  shift
done
[ $# -gt 0 ] || set -- npm run quickstart

cd "$(dirname "$0")/../.."
if [ "$(id -u)" -ne 0 ]; then
  echo 'root is required to start a Docker daemon' >&2
  exit 1
fi
if ! command -v dockerd >/dev/null || ! command -v debootstrap >/dev/null; then
  apt-get update -qq
  # Installing the package would start a Docker daemon, which would change this machine's packet
  # filter. A temporary policy-rc.d prevents that.
  policy=/usr/sbin/policy-rc.d
  [ -e $policy ] || { printf '#!/bin/sh\nexit 101\n' >$policy; chmod +x $policy; trap "rm $policy" EXIT; }
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends docker.io debootstrap >/dev/null
  [ -z "$(trap)" ] || { rm $policy; trap - EXIT; }
fi

# Images and packages are cached here, so a second run downloads nothing.
cache=${SKEIN_CONTAINER_PLACE:-/var/tmp/skein-container}
mkdir -p "$cache"
exec 9>"$cache/lock"
flock -n 9 || { echo "another run uses $cache" >&2; exit 1; }

trap 'rm -rf --one-file-system "$cache/work"' EXIT
rm -rf --one-file-system "$cache/work"
mkdir "$cache/work"

. cluster-tests/container/npm.sh

# Build a Debian image to use with Node 26 in place of `node:26`, so that no registry is needed.
if [ ! -f "$cache/debian.tar" ]; then
  echo 'building the image'
  root=$cache/work/root
  system=ca-certificates,git,libatomic1,crun,conmon,iproute2,nftables,busybox-static,proot,gcc,libc6-dev
  # The mount namespace ensures that debootstrap leaves no mounts behind.
  unshare --mount debootstrap --variant=minbase --include=$system bookworm "$root" >"$cache/log.debootstrap" \
    || { tail -5 "$cache/log.debootstrap" >&2; exit 1; }
  chroot "$root" useradd --create-home ann
  tar -C "$root" -cf "$cache/work/debian.tar" .
  mv "$cache/work/debian.tar" "$cache/debian.tar"
fi

# Use an archive instead of a clone, because this repository may be shallow.
git archive --output="$cache/work/source.tar" HEAD
echo "in a container${cap_flags[*]:+ with ${cap_flags[*]}}${user:+ as an ordinary user}: $*"
# The Docker daemon runs in its own PID, mount and network namespaces, and exits with the command.
export SKEIN_CONTAINER_PLACE=$cache SKEIN_CONTAINER_TOOLS=$tools SKEIN_CONTAINER_PACKAGES=$packages
unshare --mount --net --pid --fork --kill-child --mount-proc \
  cluster-tests/container/docker.sh "${cap_flags[@]}" ${user:+--user "$user"} -- "$@"
