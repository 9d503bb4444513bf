#!/bin/bash
# Prints the path of a folder with Debian 13's Docker and Buildah, which run on this machine without being installed.
# It has the programs in `docker` and `buildah`, and the docker CLI's plugins in `cli-plugins`.
set -euo pipefail
. "$(dirname "$0")/cache.sh"

# adopt FOLDER PROGRAM...: moves programs to FOLDER, and makes them use their own release's libraries if this machine's
# are too old. A wrapper script would not work, because they start themselves again through /proc/self/exe.
adopt() {
  local libraries loader program
  libraries=$PWD/root/usr/lib/$(uname -m)-linux-gnu
  loader=$(echo "$libraries"/ld-linux-*.so.?)
  local patchelf=("$loader" --library-path "$libraries" root/usr/bin/patchelf)
  mkdir "$1"
  for program in "${@:2}"; do
    mv "$(find root/usr/{bin,sbin,libexec} -type f -name "$program")" "$1"
    [[ $(ldd "$1/$program" 2>&1) == *'not found'* ]] || continue
    # In one call, or in the other order, patchelf breaks Go programs.
    "${patchelf[@]}" --force-rpath --set-rpath "$libraries" "$1/$program"
    "${patchelf[@]}" --set-interpreter "$loader" "$1/$program"
  done
}

fetch() {
  use_suite trixie "$(dpkg --print-architecture)"
  apt-get install -qq --download-only --no-install-recommends docker.io docker-cli docker-buildx docker-compose buildah patchelf
  unpack runc
  rm -r apt
  adopt docker docker dockerd docker-proxy containerd containerd-shim-runc-v2 runc
  adopt cli-plugins docker-buildx docker-compose
  adopt buildah buildah
  # This machine's crun may be too old for that Buildah.
  ln docker/runc buildah
  docker/dockerd --version
  buildah/buildah --version
}

cached builders "$(declare -f adopt fetch)" fetch
