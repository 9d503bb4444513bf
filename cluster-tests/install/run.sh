#!/bin/bash
# Installs Skein on a minimal Debian by each method in the README, runs a service and uninstalls
# it. Each method runs in its own PID, mount and network namespaces without network access, so this
# script downloads everything beforehand.
set -euo pipefail

usage() {
  cat <<'TEXT'
Usage: cluster-tests/install/run.sh [--release DIR] [METHOD...]

Install this checkout's HEAD by each METHOD (default: all) and run a service. Requires root and amd64 or arm64.

  npm            The package built by `npm run package`
  git            npm install from a git URL
  executable     The single executable built by `npm run executable`
  debian         The Debian package of that executable
  systemd        The Debian package under systemd in an emulated machine, with restarts and an upgrade (amd64 only)
  --release DIR  Use the files that `npm run release` wrote to DIR (git still uses HEAD). The executable and
                 debian methods then run the main job too
  --help         Show this help
TEXT
}

release=''
if [ "${1:-}" = --release ]; then
  [ -f "${2:-}/SHA256SUMS" ] || { echo '--release needs a folder that "npm run release" wrote' >&2; exit 2; }
  release=$(readlink -f "$2")
  shift 2
fi

methods=(npm git executable debian)
[ "$(uname -m)" != x86_64 ] || methods+=(systemd)
for method in "$@"; do
  case $method in
    npm | git | executable | debian | systemd) ;;
    --help) usage; exit 0 ;;
    *) echo "unknown method: $method" >&2; usage >&2; exit 2 ;;
  esac
done
[ $# -eq 0 ] || methods=("$@")

cd "$(dirname "$0")/../.."
if [ "$(id -u)" -ne 0 ]; then
  echo 'root is required to create namespaces' >&2
  exit 1
fi
sh scripts/prepare.sh --extended

# Debian and the packages are cached here, next to those of the container test, so a second run
# downloads nothing.
cache=${SKEIN_CONTAINER_PLACE:-/var/tmp/skein-container}
mkdir -p "$cache"
exec 9>"$cache/lock"
flock -n 9 || { echo "another run uses $cache" >&2; exit 1; }
trap 'rm -rf --one-file-system "$cache/work"' EXIT
rm -rf --one-file-system "$cache/work"
mkdir -p "$cache/work/given"

system=ca-certificates,curl,git,libatomic1,crun,conmon,iproute2,nftables,systemd,apparmor,kmod,busybox-static
if [ "$(cat "$cache/minimal/packages" 2>/dev/null)" != "$system" ]; then
  echo 'building the minimal Debian'
  rm -rf --one-file-system "$cache/minimal"
  # The mount namespace ensures that debootstrap leaves no mounts behind.
  unshare --mount debootstrap --variant=minbase --include=$system bookworm "$cache/work/minimal" \
    >"$cache/log.debootstrap" || { tail -5 "$cache/log.debootstrap" >&2; exit 1; }
  echo "$system" >"$cache/work/minimal/packages"
  mv "$cache/work/minimal" "$cache/minimal"
fi

npm=latest
. cluster-tests/container/npm.sh
# koffi is the only dependency that is not bundled, and `npm ci` does not cache its version list.
koffi=koffi@$(node -p 'require("./package.json").dependencies.koffi')
npm install --loglevel=error --ignore-scripts --prefix "$cache/work/koffi" --cache "$packages" "$koffi" >/dev/null

node_modules/.bin/node scripts/make-image.ts "$cache/work/given/web.tar" web:1 >/dev/null
git clone -q --bare . "$cache/work/given/skein.git"
if [ -n "$release" ]; then
  (cd "$release" && sha256sum --check --quiet --ignore-missing SHA256SUMS)
  cp "$release"/{SHA256SUMS,skein-*.tgz} "$cache/work/given/"
  cp "$release"/skein-*-linux-"$(node -p process.arch)" "$cache/work/given/skein"
  cp "$release"/skein_*_"$(dpkg --print-architecture)".deb "$cache/work/given/skein.deb"
else
  case " ${methods[*]} " in *' npm '*) npm run -s package -- --pack-destination "$cache/work/given" >/dev/null ;; esac
  case " ${methods[*]} " in *' executable '* | *' debian '* | *' systemd '*)
    # The last two lines of output are the paths of the executable and the Debian package. Use those
    # paths, because the output folder may also contain other builds.
    built=$(npm run -s executable -- --debian | tail -n 2)
    cp "$(head -n 1 <<<"$built")" "$cache/work/given/skein"
    cp "$(tail -n 1 <<<"$built")" "$cache/work/given/skein.deb" ;;
  esac
fi
case " ${methods[*]} " in *' systemd '*)
  sh cluster-tests/guest/qemu-fetch.sh "$PWD/node_modules/.cache/skein-guest"
  dpkg-deb --raw-extract "$cache/work/given/skein.deb" "$cache/work/next"
  sed -i 's/^Version: .*/&+next/' "$cache/work/next/DEBIAN/control"
  dpkg-deb -Znone --build "$cache/work/next" "$cache/work/given/next.deb" >/dev/null ;;
esac

export SKEIN_INSTALL_PLACE=$cache SKEIN_INSTALL_TOOLS=$tools SKEIN_INSTALL_PACKAGES=$packages
for method in "${methods[@]}"; do
  echo "== $method"
  unshare --mount --net --pid --uts --ipc --fork --kill-child cluster-tests/install/machine.sh "$method"
done
