#!/bin/bash
# Builds the images in examples/debian-images and runs them as services
# (cluster-tests/software/software.test.ts).
set -euo pipefail
cd "$(dirname "$0")/../.."
sh scripts/prepare.sh --extended

# The images are cached here with the other extended tests' files, so a second run builds nothing.
cache=${SKEIN_CONTAINER_PLACE:-/var/tmp/skein-container}
export SKEIN_SOFTWARE_IMAGES=$cache/software.tar
[ -f "$SKEIN_SOFTWARE_IMAGES" ] || examples/debian-images/make.sh "$SKEIN_SOFTWARE_IMAGES"
exec npx ava --config cluster-tests/ava.config.js cluster-tests/software/software.test.ts
