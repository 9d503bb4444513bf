#!/bin/bash
# Prints the path of a folder with a guest kernel, `linux`, and its modules, `root/usr/lib/modules/RELEASE`.
# Usage: kernel.sh uml|built-uml|stock|arm64
set -euo pipefail
. "$(dirname "$0")/cache.sh"

# Debian testing's User Mode Linux, which needs a newer C library than this machine may have.
fetch_uml() {
  install_missing patchelf kmod
  use_suite forky
  unpack user-mode-linux libc6
  mv root/usr/bin/linux.uml linux
  mv root/usr/lib/uml/modules root/usr/lib/modules
  local libraries=$PWD/root/usr/lib/x86_64-linux-gnu
  patchelf --set-interpreter "$libraries/ld-linux-x86-64.so.2" --set-rpath "$libraries" linux
  depmod -b root/usr "$(ls root/usr/lib/modules)"
  rm -r apt
}

build_uml() {
  install_missing gcc libc6-dev make flex bison bc xz-utils
  use_suite forky
  unpack "$(behind linux-source linux-source-)"
  mkdir source
  tar -xf root/usr/src/linux-source-*.tar.xz -C source --strip-components 1
  grep -v '^#' "$here/uml.config" | xargs -n 1 | sed '/=/!s/$/=y/; s/^/CONFIG_/' >wanted
  make -C source ARCH=um KCONFIG_ALLCONFIG="$PWD/wanted" allnoconfig
  if grep -vxFf source/.config wanted; then
    echo 'the kernel did not accept the options above: correct uml.config'
    return 1
  fi
  make -C source ARCH=um -j"$(($(nproc) + 1))" linux
  cp source/linux linux
  rm -r source root apt
  mkdir -p "root/usr/lib/modules/$(./linux --version)"
}

# fetch_stock ARCHITECTURE METAPACKAGE
fetch_stock() {
  install_missing kmod xz-utils
  use_suite trixie "$1"
  unpack "$(behind "$2" linux-image-)"
  mv root/boot/vmlinuz-* linux
  depmod -b root/usr "$(ls root/usr/lib/modules)"
  rm -r apt
}

case $1 in
  uml) cached kernel-uml "$(declare -f fetch_uml)" fetch_uml ;;
  built-uml) cached kernel-built-uml "$(declare -f build_uml; grep -v '^#' "$here/uml.config")" build_uml ;;
  stock) cached kernel-stock "$(declare -f fetch_stock)" fetch_stock amd64 linux-image-amd64 ;;
  arm64) cached kernel-arm64 "$(declare -f fetch_stock)" fetch_stock arm64 linux-image-arm64-16k ;;
  *) echo "unknown kernel: $1" >&2; exit 2 ;;
esac
