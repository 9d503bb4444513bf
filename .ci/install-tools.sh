#!/usr/bin/env bash
# Installs the programs that tests run against Skein: the docker CLI, Compose, a registry, Prometheus, Alertmanager,
# skopeo, Buildah, restic, keepalived, containerd, gVisor, Chromium, journald, sshd, a software TPM, PostgreSQL, Pebble,
# docker-py, debootstrap, mkfs for XFS and Btrfs and, if micromamba is available, cosign, actionlint, Traefik and grpcurl. Requires root on Debian
# or Ubuntu. Programs that are already installed are left alone.
#
# Installing most of them as packages would start a server, so only their binaries are extracted.
set -euo pipefail

target=/usr/local/bin
has() { PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin command -v "$1" >/dev/null; }
has_all() { for program; do has "$program" || return; done; }
has_postgres() { compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null; }
has_docker_py() { /usr/bin/python3 -c 'import docker' 2>/dev/null; }
install_packages() { DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@"; }
from_conda=(cosign actionlint traefik grpcurl)
if has_all docker docker-compose docker-registry skopeo buildah prometheus promtool prometheus-alertmanager chromium &&
  has_all containerd journalctl keepalived restic runsc sshd swtpm tpm2_create pebble debootstrap openvpn dnsmasq &&
  has_all mkfs.xfs mkfs.btrfs &&
  has_postgres && has_docker_py && { has_all "${from_conda[@]}" || ! has micromamba; }; then
  exit 0
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# unpack PROGRAM PACKAGE [APT-OPTION...]
unpack() {
  local program=$1 package=$2
  shift 2
  if has "$program"; then return; fi
  echo "skein: unpacking $program from the package $package into $target"
  apt-get "$@" -qq -o APT::Sandbox::User=root download "$package"
  dpkg-deb -x "$package"_*.deb "$package"
  install -m 755 "$(find "$package/usr" -type f -perm -u+x -name "$program" -print -quit)" "$target/$program"
  "$target/$program" --version
}

apt-get update -qq
for program in skopeo buildah restic keepalived pebble debootstrap openvpn; do
  has $program || install_packages $program
done
has dnsmasq || install_packages dnsmasq-base
has_all mkfs.xfs mkfs.btrfs || install_packages xfsprogs btrfs-progs
has_docker_py || install_packages python3-docker
if ! has_postgres; then
  # The tests run their own servers. This setting keeps the package from creating and starting one.
  mkdir -p /etc/postgresql-common/createcluster.d
  echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/skein-tests.conf
  install_packages postgresql
  rm /etc/postgresql-common/createcluster.d/skein-tests.conf
fi
has journalctl || install_packages systemd
if ! has sshd; then
  # The tests start their own sshd. This file keeps the package's service from starting.
  mkdir -p /etc/ssh && touch /etc/ssh/sshd_not_to_be_run
  install_packages openssh-server
fi
has_all swtpm tpm2_create || install_packages swtpm tpm2-tools libtss2-tcti-swtpm0
# Debian 12 has no packages for these. The builds from conda-forge are self-contained.
for program in "${from_conda[@]}"; do
  if has "$program" || ! has micromamba; then continue; fi
  micromamba create -q -y -p "$work/conda-$program" --override-channels -c conda-forge "$program"
  install -m 755 "conda-$program/bin/$program" "$target"
done
# Ubuntu ships Chromium only as a snap, so the browser tests are skipped there.
. /etc/os-release
if [ "$ID" != ubuntu ] && ! has chromium; then
  install_packages chromium fonts-dejavu-core
fi
unpack docker-registry docker-registry
unpack prometheus prometheus
# promtool has had its own package since Debian 13.
promtool_package=$(apt-cache search --names-only '^promtool$' | cut -d' ' -f1)
unpack promtool "${promtool_package:-prometheus}"
unpack prometheus-alertmanager prometheus-alertmanager
# Debian's Alertmanager does not start without its templates.
if [ -d prometheus-alertmanager/usr/share/prometheus ]; then
  cp -r prometheus-alertmanager/usr/share/prometheus /usr/share/
fi
unpack runsc runsc
unpack containerd containerd
if [ -d containerd ]; then
  install -m 755 containerd/usr/bin/{ctr,containerd-shim-runc-v2} "$target"
  # Only containerd gets runc. On the PATH, it would add two more rounds of the conformance tests.
  mkdir -p /usr/local/libexec/skein-tests
  target=/usr/local/libexec/skein-tests unpack runc runc
fi
if has docker && has docker-compose; then exit 0; fi

if [ "$ID" = ubuntu ]; then
  unpack docker docker.io
  unpack docker-compose docker-compose-v2
  exit 0
fi

# Debian 12 has docker 20.10, which lacks flags that the tests use, and the Python version of Compose. The Debian 13
# binaries also run on it. apt keeps that release's index in a temporary directory, so the machine's sources stay intact.
options=()
if [ "${VERSION_CODENAME:-}" = bookworm ]; then
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 'Codename: bookworm' | sed -n 1p)
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >sources.list
  mkdir -p lists/partial cache
  options=(-o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=/dev/null
    -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work/cache" -o APT::Sandbox::User=root)
  apt-get "${options[@]}" -qq update
fi
unpack docker docker-cli "${options[@]}"
unpack docker-compose docker-compose "${options[@]}"
