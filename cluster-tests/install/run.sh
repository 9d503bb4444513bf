#!/bin/bash
# Installs Skein on a minimal Debian by each method in the README, runs a service and uninstalls
# it. Each method runs in its own PID, mount and network namespaces without network access, so this
# script downloads everything beforehand.
set -euo pipefail

usage() {
  cat <<'TEXT'
Usage: cluster-tests/install/run.sh [METHOD...]

Install this checkout's HEAD by each METHOD (default: all) and run a service. Requires root and amd64 or arm64.

  npm         The package built by `npm run package`
  git         npm install from a git URL
  executable  The single executable built by `npm run executable`
  debian      The Debian package of that executable
  systemd     The Debian package under systemd in an emulated machine, with restarts and an upgrade (amd64 only)
  --help      Show this help
TEXT
}

ways=(npm git executable debian)
[ "$(uname -m)" != x86_64 ] || ways+=(systemd)
for way in "$@"; do
  case $way in
    npm | git | executable | debian | systemd) ;;
    --help) usage; exit 0 ;;
    *) echo "unknown method: $way" >&2; usage >&2; exit 2 ;;
  esac
done
[ $# -eq 0 ] || ways=("$@")

cd "$(dirname "$0")/../.."
if [ "$(id -u)" -ne 0 ]; then
  echo 'root is required to create namespaces' >&2
  exit 1
fi
sh scripts/prepare.sh --extended

# Debian and the packages are cached here, next to those of the container test, so a second run
# downloads nothing.
place=${SKEIN_CONTAINER_PLACE:-/var/tmp/skein-container}
mkdir -p "$place"
exec 9>"$place/lock"
flock -n 9 || { echo "another run uses $place" >&2; exit 1; }
trap 'rm -rf --one-file-system "$place/work"' EXIT
rm -rf --one-file-system "$place/work"
mkdir -p "$place/work/given"

system=ca-certificates,curl,git,libatomic1,crun,conmon,iproute2,nftables,systemd,apparmor,kmod,busybox-static
if [ "$(cat "$place/minimal/packages" 2>/dev/null)" != "$system" ]; then
  echo 'building the minimal Debian'
  rm -rf --one-file-system "$place/minimal"
  # The mount namespace ensures that debootstrap leaves no mounts behind.
  unshare --mount debootstrap --variant=minbase --include=$system bookworm "$place/work/minimal" \
    >"$place/log.debootstrap" || { tail -5 "$place/log.debootstrap" >&2; exit 1; }
  echo "$system" >"$place/work/minimal/packages"
  mv "$place/work/minimal" "$place/minimal"
fi

npm=latest
. cluster-tests/container/npm.sh
# koffi is the only dependency that is not bundled, and `npm ci` does not cache its version list.
koffi=koffi@$(node -p 'require("./package.json").dependencies.koffi')
npm install --loglevel=error --ignore-scripts --prefix "$place/work/koffi" --cache "$packages" "$koffi" >/dev/null

node_modules/.bin/node scripts/make-image.ts "$place/work/given/web.tar" web:1 >/dev/null
git clone -q --bare . "$place/work/given/skein.git"
case " ${ways[*]} " in *' npm '*) npm run -s package -- --pack-destination "$place/work/given" >/dev/null ;; esac
case " ${ways[*]} " in *' executable '* | *' debian '* | *' systemd '*)
  # The last two lines of output are the paths of both files. Their folder may contain other
  # builds.
  made=$(npm run -s executable -- --debian | tail -n 2)
  cp "$(head -n 1 <<<"$made")" "$place/work/given/skein"
  cp "$(tail -n 1 <<<"$made")" "$place/work/given/skein.deb" ;;
esac
case " ${ways[*]} " in *' systemd '*)
  sh cluster-tests/guest/qemu-fetch.sh "$PWD/node_modules/.cache/skein-guest"
  dpkg-deb --raw-extract "$place/work/given/skein.deb" "$place/work/next"
  sed -i 's/^Version: .*/&+next/' "$place/work/next/DEBIAN/control"
  dpkg-deb -Znone --build "$place/work/next" "$place/work/given/next.deb" >/dev/null ;;
esac

export SKEIN_INSTALL_PLACE=$place SKEIN_INSTALL_TOOLS=$tools SKEIN_INSTALL_PACKAGES=$packages
for way in "${ways[@]}"; do
  echo "== $way"
  unshare --mount --net --pid --uts --ipc --fork --kill-child cluster-tests/install/machine.sh "$way"
done
