#!/bin/bash
# Installs this checkout's HEAD from a git URL into a temporary prefix, with each given version of npm.
# npm 10 and 11 prepare a git dependency differently from npm 12; see scripts/npm-prepare.sh.
set -euo pipefail
if [ $# -eq 0 ] || [ "$1" = --help ]; then
  echo 'Usage: cluster-tests/install/from-git.sh NPM-VERSION...'
  exit $(($# == 0 ? 2 : 0))
fi

cd "$(dirname "$0")/../.."
node=$(dirname "$(readlink -f node_modules/.bin/node)")
version=$("$node/node" -p 'require("./package.json").version')
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git clone -q --bare . "$work/skein.git"
cd "$work"

# Drop this checkout's tools and npm settings, which a user would not have.
unset $(compgen -e | grep -E '^npm_(package|lifecycle|config_(ignore_scripts|local_prefix))')
PATH=$node:$(tr ':' '\n' <<<"$PATH" | grep -v node_modules | paste -sd:)
export npm_config_loglevel=error npm_config_prefer_offline=true

for npm in "$@"; do
  echo "== git, with npm $npm"
  npm install --prefix "$work/npm-$npm" "npm@$npm" >/dev/null
  PATH=$work/npm-$npm/node_modules/.bin:$PATH \
    npm install --global --prefix "$work/$npm" --allow-git=all "git+file://$work/skein.git"
  "$work/$npm/bin/skein" --version | grep -Fx "Skein version $version"
  test -s "$work/$npm/lib/node_modules/skein/build/dashboard.json"
  # This command loads bundled dependencies.
  echo 'services: {web: {image: web}}' | "$work/$npm/bin/skein" stack config -c - >/dev/null
done
