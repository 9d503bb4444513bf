#!/bin/sh
# Makes a checkout ready to run. On a fresh clone it first runs `npm ci`, without install scripts,
# and it then builds the netlink addon and the dashboard. Systems other than Linux get only the
# client, which is built with the Node on PATH.
set -eu
cd "$(dirname "$0")/.."

fail() {
  echo "skein: $1" >&2
  exit 1
}

install_dependencies() {
  [ ! -d node_modules ] || return 0
  echo "skein: installing npm dependencies$1" >&2
  # The npm command that started this script exports its own options, which must not apply here.
  env -u npm_config_global -u npm_config_location -u npm_config_allow_scripts -u npm_config_dry_run \
    npm ci --ignore-scripts --include=dev --include=optional >&2
}

# npm 10 removes the link to the Node binary when it omits the package for the other architecture.
link_node() {
  link=node_modules/.bin/node
  if [ ! -x "$link" ]; then
    for node in node_modules/node-linux-*/bin/node; do
      [ -x "$node" ] || fail "npm did not install Node for $(uname -sm). Skein requires x64 or arm64; on those, run: npm ci"
      ln -sf "../${node#node_modules/}" "$link"
    done
  fi
  "$link" --version >/dev/null ||
    fail 'the Node binary that npm installed failed to start. On Debian or Ubuntu, run: apt install libatomic1'
}

case $(uname -s) in
  Linux)
    install_dependencies ' (including Node 26)'
    link_node
    ;;
  CYGWIN* | MINGW* | MSYS*) fail 'on Windows, build Skein in WSL' ;;
  *)
    # A Linux container that mounts this checkout, as for the quickstart, installs programs that
    # cannot run here.
    for linux in node_modules/node-linux-*; do [ ! -d "$linux" ] || rm -rf node_modules; done
    install_dependencies ''
    # This fails with the reason if Node is too old.
    ./skein --version >/dev/null
    ;;
esac
sh scripts/build-native.sh
sh scripts/build-dashboard.sh
