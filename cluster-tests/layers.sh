#!/bin/sh
# Layers of images under more than `npm test` gives them: trees that GNU tar packs, stores that are killed while they load or
# fetch, many nodes that want a layer of one over links that break. Failures print their seed.
export SKEIN_TREES=60 SKEIN_ROUNDS=50 SKEIN_NODES=100
# The crowd's time stands still while something is compressed, which only a pool of one thread tells.
export UV_THREADPOOL_SIZE=1
exec npx ava --timeout=10m src/image/unpack/gnu-tar.test.ts src/image/storage/crash.test.ts src/image/chunks/transfer/crowd.test.ts
