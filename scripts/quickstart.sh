#!/bin/sh
# The first command to run in a fresh clone. Installs anything missing, then runs the demo
# (quickstart.ts).
set -eu
cd "$(dirname "$0")/.."

if [ "$(uname -s)" != Linux ]; then
  echo "skein: the quickstart requires Linux. To run it in Docker, run this in the repository:" >&2
  echo '  docker run -it -v "$PWD":/skein -w /skein node:26 npm run quickstart' >&2
  echo 'To manage Linux machines from here, see docs/start/install.md.' >&2
  exit 1
fi

# Install system packages first, because the Node binary that npm installs needs one of them.
sh scripts/prepare.sh

# npm writes node_modules/.package-lock.json after each install. If package-lock.json is newer, we
# must reinstall.
if [ ! -x node_modules/.bin/node ] || [ package-lock.json -nt node_modules/.package-lock.json ]; then
  echo "skein: installing npm dependencies (including Node 26)"
  # Drop node_modules from PATH, or npm would run on the Node binary that it is about to replace.
  PATH=$(printf '%s' "$PATH" | tr ':' '\n' | grep -v node_modules | paste -sd:) npm ci
  touch node_modules/.package-lock.json
fi
sh scripts/build.sh
exec node_modules/.bin/node scripts/quickstart.ts "$@"
