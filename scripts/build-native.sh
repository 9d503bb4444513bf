#!/bin/sh
# Builds the netlink addon (docs/internals/decisions/0005-netlink-addon.md) and the keeper (native/keeper/), each by one compiler
# command. They are optional: where there is no compiler this says so in one sentence and succeeds, and Skein balances
# in userspace.
#   build-native.sh [MACHINE]   for this machine, or by a cross compiler for another one, as `uname -m` names it
set -eu
cd "$(dirname "$0")/.."

machine=${1:-$(uname -m)}
target=build/native/netlink-$machine.node
keeper=build/native/skein-keeper-$machine
headers=node_modules/node-api-headers/include
without='Skein runs without it and balances in userspace.'

[ "$(uname -s)" = Linux ] || { echo "skein: the netlink addon is for Linux. $without"; exit 0; }
if [ -f "$target" ] && [ -z "$(find native scripts/build-native.sh -newer "$target" -type f)" ]; then
  exit 0
fi
compiler=${CC:-}
if [ "$machine" != "$(uname -m)" ]; then
  compiler=$(command -v "$machine-linux-gnu-gcc" || true)
else
  for candidate in cc gcc clang; do
    [ -n "$compiler" ] || compiler=$(command -v "$candidate" || true)
  done
fi
if [ -z "$compiler" ]; then
  echo "skein: no C compiler (package gcc and libc6-dev), so the netlink addon is not built. $without"
  exit 0
fi
if [ ! -f "$headers/node_api.h" ]; then
  echo "skein: node-api-headers is missing (npm ci), so the netlink addon is not built. $without"
  exit 0
fi

if ! mkdir -p build/native 2>/dev/null || [ ! -w build/native ]; then
  echo "skein: $PWD/build/native is not writable, so the netlink addon is not built. $without"
  exit 0
fi
# Under another name first: a process that has the old one loaded keeps it.
part=$target.$$
if ! "$compiler" -std=gnu11 -O2 -Wall -Wextra -Werror=implicit-function-declaration -fPIC -shared \
  -fvisibility=hidden -pthread -I"$headers" -o "$part" native/*.c; then
  rm -f "$part"
  echo "skein: the netlink addon did not compile (see above). $without"
  exit 0
fi
# Static where there is a C library for that: it runs on older systems, too, and takes less memory.
compile_keeper() {
  "$compiler" -std=gnu11 -Os -s -Wall -Wextra "$@" -o "$keeper.$$" native/keeper/*.c
}
if compile_keeper -static 2>/dev/null || compile_keeper; then
  mv -f "$keeper.$$" "$keeper"
else
  rm -f "$keeper.$$" "$keeper"
  echo "skein: the keeper did not compile (see above): containers resolve no names while their daemon is away."
fi
mv -f "$part" "$target"
echo "skein: built the netlink addon"
