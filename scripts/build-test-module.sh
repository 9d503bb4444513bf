#!/bin/sh
# Rebuilds the WebAssembly module that tests run. It is checked in, so tests need no compiler.
# On Debian 12: apt install clang lld wasi-libc libclang-rt-14-dev-wasm32
set -eu
cd "$(dirname "$0")/../src/runtime/testing"
clang --target=wasm32-wasi -Oz -Wall -Werror -Wl,--strip-all -o test-module.wasm test-module.c
chmod 644 test-module.wasm
