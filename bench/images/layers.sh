#!/bin/bash
# Usage: layers.sh FOLDER
#
# Builds the benchmark's layers in FOLDER, unless they are already there. Requires root,
# debootstrap, npm, and apt sources for Debian 12 and its security updates. Each layer is written
# as NAME.tar and NAME.tar.gz.
#
#   minbase           Debian 12 without updates
#   minbase-updated   the same, with six packages updated
#   node              Debian's Node.js and its dependencies, on top of minbase
#   app               a bundled application and its packages, on top of node
#   app-changed       the same, with one source line and one package changed
set -euo pipefail
export LC_ALL=C DEBIAN_FRONTEND=noninteractive
self=$(realpath "$0")
project=$(realpath "$(dirname "$0")/../..")

mkdir -p "${1:?usage: layers.sh FOLDER}"
output=$(realpath "$1")
work=$output/work
if [ -z "${SKEIN_LAYERS_MOUNTS:-}" ]; then
  exec 9>"$output/lock"
  flock 9
  [ ! -e "$output/complete" ] || exit 0
  # A private mount namespace ensures that the mounts go away however the build ends.
  SKEIN_LAYERS_MOUNTS=own unshare --mount --pid --fork --kill-child "$self" "$output"
  rm -rf --one-file-system "$work"
  touch "$output/complete"
  exit
fi
rm -rf --one-file-system "$work"
mkdir "$work"
cd "$work"

say() { echo "bench: $*" >&2; }

quietly() { # quietly COMMAND...: shows the output only if it fails
  "$@" >"$work/log" 2>&1 || { tail -n 20 "$work/log" >&2; return 1; }
}

clean() { # clean ROOT: removes files that do not belong in an image
  rm -rf "$1"/var/lib/apt/lists/* "$1"/var/cache/{apt,ldconfig}/* "$1"/var/lib/dpkg/*-old "$1"/var/log/{*.log,apt/*} \
    "$1"/tmp/* "$1"/etc/{resolv.conf,hostname}
}

begin() { # begin CHANGES: mounts minbase at $work/root as an overlay that writes its changes to CHANGES
  mkdir -p "$1" overlay root
  mount -t overlay overlay -o "lowerdir=minbase,upperdir=$1,workdir=overlay" root
  mount -t proc proc root/proc
  began=$(date +%s)
}

pack() { # pack NAME ROOT: clamps the timestamps of new files, as reproducible image builds do
  say "packing $1"
  tar --create --file "$output/$1.tar" --directory "$2" --sort=name --numeric-owner --format=gnu \
    --mtime="@$began" --clamp-mtime .
  gzip -6 --no-name --keep --force "$output/$1.tar"
}

say 'building a minimal Debian'
began=$(date +%s)
quietly debootstrap --variant=minbase bookworm minbase
clean minbase
pack minbase minbase

say 'updating six packages'
updates=(apt libapt-pkg6.0 perl-base tzdata libpcre2-8-0 liblzma5)
mkdir debs
(cd debs && quietly apt-get download "${updates[@]}")
begin updated
versions() { dpkg-query --admindir="$1/var/lib/dpkg" -W | sort; }
versions minbase >before
cp -r debs root/tmp
quietly chroot root sh -c 'dpkg --install /tmp/debs/*.deb'
changed=$(versions root | comm -13 before - | wc -l)
if [ "$changed" -ne ${#updates[@]} ]; then
  say "apt's sources have updates for only $changed of these packages: ${updates[*]}"
  exit 1
fi
umount root/proc
clean root
pack minbase-updated root
umount root

say 'installing Node.js'
begin node
cp /etc/resolv.conf root/etc
quietly chroot root apt-get update
quietly chroot root apt-get install -y --no-install-recommends nodejs
umount root/proc
clean root
umount root
# overlayfs records deletions as character devices. A layer that contained any would need whiteout
# files.
[ -z "$(find node -type c)" ] || { say 'the Node.js layer deletes files'; exit 1; }
pack node node

packages=(express@4.21.2 lodash@4.17.21 date-fns@4.1.0)
build_app() { # build_app NAME GREETING PACKAGE...
  say "building $1"
  began=$(date +%s)
  mkdir -p "$1/srv/app"
  cd "$1/srv/app"
  echo '{"name":"app","version":"1.0.0","private":true}' >package.json
  # --before pins the transitive dependencies to a fixed date.
  quietly npm install --ignore-scripts --no-audit --no-fund --save-exact --before=2025-06-01 "${@:3}"
  cat >app.js <<JAVASCRIPT
const express = require('express')
const axios = require('axios')
const lodash = require('lodash')
const dates = require('date-fns')
const locales = require('date-fns/locale')
const app = express()
app.get('/', (_, response) => response.send('$2'))
app.get('/day/:locale', ({ params }, response) =>
  response.send(dates.format(new Date(), 'PPPP', { locale: locales[params.locale] })))
app.get('/length', async ({ query }, response) => {
  const { data } = await axios.get(query.of)
  response.json(lodash.size(data))
})
app.listen(process.env.PORT ?? 8080)
JAVASCRIPT
  quietly "$project/node_modules/.bin/esbuild" app.js --bundle --minify --platform=node --outfile=bundle.js
  cd "$work"
  pack "$1" "$1"
}
build_app app 'Good day' "${packages[@]}" axios@1.7.8
build_app app-changed 'Good morning' "${packages[@]}" axios@1.7.9
