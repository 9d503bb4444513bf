#!/bin/sh
# Builds build/dashboard.json, unless it is newer than everything that it may be built from.
set -eu
cd "$(dirname "$0")/.."

archive=build/dashboard.json
if [ -f $archive ] && [ -z "$(find src scripts/dashboard.ts package-lock.json -newer $archive | head -n 1)" ]; then
  exit 0
fi
for node in node_modules/node-linux-*/bin/node; do :; done
[ "$(uname -s)" = Linux ] || node=node
exec "$node" scripts/dashboard.ts
