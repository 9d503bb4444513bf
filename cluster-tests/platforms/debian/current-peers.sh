#!/bin/bash
# Downloads Debian 13's dockerd and the etcd of Debian's testing release, without installing them, and prints the
# variables that make the benchmarks use them.
set -euo pipefail
. "$(dirname "$0")/cache.sh"

fetch() {
  use_suite forky "$(dpkg --print-architecture)"
  apt-get download -qq etcd-server
  dpkg-deb -x etcd-server_*.deb root
  mv root/usr/bin/etcd .
  rm -r apt root etcd-server_*.deb
  ./etcd --version
}

docker=$("$here/builders.sh")
etcd=$(cached etcd "$(declare -f fetch)" fetch)
echo "DOCKERD=$docker/docker/dockerd"
echo "ETCD=$etcd/etcd"
