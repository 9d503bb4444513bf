#!/bin/sh
# Stress-tests image layers beyond what the unit tests do: trees packed by GNU tar, stores killed
# during a load or fetch, and many nodes fetching a layer from one node over unreliable links.
# Failures print their seed.
export SKEIN_TREES=60 SKEIN_ROUNDS=50 SKEIN_NODES=100
exec npx ava --timeout=10m src/image/unpack/gnu-tar.integration.test.ts src/image/storage/crash.integration.test.ts src/image/chunks/transfer/crowd.integration.test.ts
