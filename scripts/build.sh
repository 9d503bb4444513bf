#!/bin/sh
# Makes a checkout ready to run. On a fresh clone it first runs `npm ci`, without install scripts.
# It then links the Node binary that npm installed (npm 10 removes the link when it omits the
# package for the other CPU architecture) and builds the netlink addon and the dashboard.
set -eu
cd "$(dirname "$0")/.."

if [ ! -d node_modules ]; then
  echo 'skein: installing npm dependencies (including Node 26)' >&2
  # The npm command that started this script exports its own options, which must not apply here.
  env -u npm_config_global -u npm_config_location -u npm_config_allow_scripts -u npm_config_dry_run \
    npm ci --ignore-scripts --include=dev --include=optional >&2
fi

link=node_modules/.bin/node
if [ ! -x "$link" ]; then
  for node in node_modules/node-linux-*/bin/node; do
    if [ ! -x "$node" ]; then
      echo "skein: npm did not install Node: Skein requires Linux on x64 or arm64, but this is $(uname -sm)" >&2
      exit 1
    fi
    ln -sf "../${node#node_modules/}" "$link"
  done
fi
if ! "$link" --version >/dev/null; then
  echo "skein: the Node binary that npm installed failed to start. On Debian or Ubuntu, run: apt install libatomic1" >&2
  exit 1
fi
sh scripts/build-native.sh
sh scripts/build-dashboard.sh
