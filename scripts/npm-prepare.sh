#!/bin/sh
# npm's `prepare` script: builds what a package contains, before npm packs a checkout or installs from a git URL.
set -eu
cd "$(dirname "$0")/.."

# To install from git, npm clones the repository, runs `npm install` in the clone (with
# _PACOTE_NO_PREPARE_ set), then packs the clone, which runs this script again. npm 10 and 11 pass
# --global on to that inner install. As a result, the inner install does not install the
# dependencies. Instead, it replaces the package's destination directory with a link to the clone,
# and the clone is deleted afterwards. Restore the directory here; build.sh installs the
# dependencies when this script runs the second time.
target=${npm_config_global_prefix:-}/lib/node_modules/skein
if [ -n "${_PACOTE_NO_PREPARE_:-}" ] && [ -L "$target" ] && [ "$target" -ef . ]; then
  rm "$target"
  mkdir "$target"
  exit 0
fi

sh scripts/build.sh
PATH=$PWD/node_modules/.bin:$PATH node scripts/compile.ts
