#!/bin/sh
# Builds the netlink addon (docs/internals/decisions/0005-netlink-addon.md) and the keeper
# (native/keeper/), with one compiler command each. Both are optional. Without a compiler, the
# script prints a notice and succeeds, and Skein uses its userspace load balancer.
#
#   build-native.sh [MACHINE]   build for MACHINE, as named by `uname -m` (default: this one)
set -eu
cd "$(dirname "$0")/.."

machine=${1:-$(uname -m)}
target=build/native/netlink-$machine.node
keeper=build/native/skein-keeper-$machine
headers=node_modules/node-api-headers/include
without='Skein will use its userspace load balancer instead.'

# Other systems run only the client, which needs neither.
[ "$(uname -s)" = Linux ] || exit 0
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
  echo "skein: cannot build the netlink addon: no C compiler found (install gcc and libc6-dev). $without"
  exit 0
fi
if [ ! -f "$headers/node_api.h" ]; then
  echo "skein: cannot build the netlink addon: node-api-headers is missing (run npm ci). $without"
  exit 0
fi

if ! mkdir -p build/native 2>/dev/null || [ ! -w build/native ]; then
  echo "skein: cannot build the netlink addon: $PWD/build/native is not writable. $without"
  exit 0
fi
# Compile to a temporary file and rename it, so that running processes keep the addon they loaded.
# Processes in separate PID namespaces can have the same ID.
unique=$$.$(date +%N)
part=$target.$unique
if ! "$compiler" -std=gnu11 -O2 -Wall -Wextra -Werror=implicit-function-declaration -fPIC -shared \
  -fvisibility=hidden -pthread -I"$headers" -o "$part" native/*.c; then
  rm -f "$part"
  echo "skein: the netlink addon failed to compile (see above). $without"
  exit 0
fi
# Link statically if a static libc is available. The keeper then runs on older systems too, and
# uses less memory.
compile_keeper() {
  "$compiler" -std=gnu11 -Os -s -Wall -Wextra "$@" -o "$keeper.$unique" native/keeper/*.c
}
if compile_keeper -static 2>/dev/null || compile_keeper; then
  mv -f "$keeper.$unique" "$keeper"
else
  rm -f "$keeper.$unique" "$keeper"
  echo "skein: the keeper failed to compile (see above). Containers will have no DNS while the daemon is down."
fi
mv -f "$part" "$target"
echo "skein: built the netlink addon"
