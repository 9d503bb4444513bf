#!/bin/sh
# npm's `prepare` script: builds what a package contains, before npm packs a checkout or installs from a git URL.
set -eu
cd "$(dirname "$0")/.."

# To install from git, npm clones the repository, runs `npm install` in the clone (with _PACOTE_NO_PREPARE_ set), then
# packs it, which runs this script again. npm 10 and 11 pass --global on to that inner install. Instead of installing
# the dependencies, it replaces the directory that the package is about to be unpacked into with a link to the clone,
# which is deleted afterwards. Put the directory back; build.sh installs the dependencies in the second run.
target=${npm_config_global_prefix:-}/lib/node_modules/skein
if [ -n "${_PACOTE_NO_PREPARE_:-}" ] && [ -L "$target" ] && [ "$target" -ef . ]; then
  rm "$target"
  mkdir "$target"
  exit 0
fi

sh scripts/build.sh
node_modules/.bin/node scripts/compile.ts
