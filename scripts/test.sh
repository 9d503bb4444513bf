#!/bin/sh
# `npm test`: builds, and then runs the checks, the main job and the unit tests.
set -eu
cd "$(dirname "$0")/.."

sh scripts/prepare.sh --tests
npm run -s build

# The checks use the CPU time that the tests leave while they wait. Their low priority keeps them
# from delaying the daemons' heartbeats, and their output comes last.
nice -n 19 npm run -s check >build/check.log 2>&1 &
check=$!
status=0
npm run -s test:cluster && npm run -s test:unit || status=$?
wait "$check" || status=$?
cat build/check.log
exit "$status"
