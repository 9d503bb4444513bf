#!/bin/bash
# Installs Skein on a minimal Debian by each way that the README names, runs a service there, and removes it again.
# Each has processes, mounts and a network of its own, without a way out: what it would download is prepared here.
set -euo pipefail

usage() {
  cat <<'TEXT'
Usage: cluster-tests/install/run.sh [WAY...]

Installs this checkout's HEAD by each WAY (default: all) and runs a service with it. Needs root and amd64 or arm64.

  npm         the package that `npm run package` makes
  git         npm from a git URL
  executable  the one file that `npm run executable` makes
  debian      the Debian package of that file
  systemd     the same package under systemd, in an emulated machine: restarts, an upgrade; amd64 only
  --help      this text
TEXT
}

ways=(npm git executable debian)
[ "$(uname -m)" != x86_64 ] || ways+=(systemd)
for way in "$@"; do
  case $way in
    npm | git | executable | debian | systemd) ;;
    --help) usage; exit 0 ;;
    *) echo "unknown way: $way" >&2; usage >&2; exit 2 ;;
  esac
done
[ $# -eq 0 ] || ways=("$@")

cd "$(dirname "$0")/../.."
if [ "$(id -u)" -ne 0 ]; then
  echo 'this needs root, to make namespaces' >&2
  exit 1
fi
sh scripts/prepare.sh --extended

# Debian and packages stay here, beside those of the container's proof: a second run downloads nothing.
place=${SKEIN_CONTAINER_PLACE:-/var/tmp/skein-container}
mkdir -p "$place"
exec 9>"$place/lock"
flock -n 9 || { echo "another run uses $place" >&2; exit 1; }
trap 'rm -rf --one-file-system "$place/work"' EXIT
rm -rf --one-file-system "$place/work"
mkdir -p "$place/work/given"

system=ca-certificates,curl,git,libatomic1,crun,conmon,iproute2,nftables,systemd,apparmor,kmod,busybox-static
if [ "$(cat "$place/minimal/packages" 2>/dev/null)" != "$system" ]; then
  echo 'making the minimal Debian'
  rm -rf --one-file-system "$place/minimal"
  # Its mounts end with the namespace.
  unshare --mount debootstrap --variant=minbase --include=$system bookworm "$place/work/minimal" \
    >"$place/log.debootstrap" || { tail -5 "$place/log.debootstrap" >&2; exit 1; }
  echo "$system" >"$place/work/minimal/packages"
  mv "$place/work/minimal" "$place/minimal"
fi

npm=latest
. cluster-tests/container/npm.sh
# The one package that is not inside ours; `npm ci` leaves no list of its versions in the cache.
koffi=koffi@$(node -p 'require("./package.json").dependencies.koffi')
npm install --loglevel=error --ignore-scripts --prefix "$place/work/koffi" --cache "$packages" "$koffi" >/dev/null

node_modules/.bin/node scripts/make-image.ts "$place/work/given/web.tar" web:1 >/dev/null
git clone -q --bare . "$place/work/given/skein.git"
case " ${ways[*]} " in *' npm '*) npm run -s package -- --pack-destination "$place/work/given" >/dev/null ;; esac
case " ${ways[*]} " in *' executable '* | *' debian '* | *' systemd '*)
  # It ends with the paths of both; others may lie beside them.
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
