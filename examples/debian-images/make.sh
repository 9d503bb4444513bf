#!/bin/bash
# Builds PostgreSQL, Redis, nginx and Java images from Debian packages, without Docker or a registry. Their users,
# entrypoints, volumes and stop signals match those of the commonly used images.
set -euo pipefail

usage() {
  cat <<'TEXT'
Usage: examples/debian-images/make.sh FILE [PACKAGE...]

Writes the images postgres:debian, redis:debian, nginx:debian and java:debian to FILE, for `skein image load --input FILE`.
Any PACKAGE is installed too, and the image debian:local is then added to run it.
Requires root, debootstrap and 2 GB of free space in the directory of FILE.
TEXT
}

case ${1:-} in
  --help) usage; exit 0 ;;
  '' | -*) usage >&2; exit 2 ;;
esac
[ "$(id -u)" -eq 0 ] || { echo 'run this script as root: it installs packages into a chroot' >&2; exit 1; }
command -v debootstrap >/dev/null || { echo 'debootstrap is missing: apt install debootstrap' >&2; exit 1; }

here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$(dirname "$1")"
work=$(realpath "$(mktemp -d "$1.XXXXXX")")
trap 'rm -rf --one-file-system "$work"' EXIT
root=$work/root
mkdir "$work/image"

# This runs in its own namespaces, so its mounts and any processes that packages start go away when it exits.
install_debian() {
  set -eu
  # The directory is temporary, so there is no need to sync after each package.
  export DPKG_FORCE=unsafe-io DEBIAN_FRONTEND=noninteractive
  debootstrap --variant=minbase bookworm "$1"
  mount -t proc proc "$1/proc"
  printf '#!/bin/sh\nexit 101\n' >"$1/usr/sbin/policy-rc.d"
  chmod +x "$1/usr/sbin/policy-rc.d"
  printf 'path-exclude /usr/share/%s/*\n' doc info locale man >"$1/etc/dpkg/dpkg.cfg.d/small"
  # The entrypoint creates the database later, on the container's volume.
  mkdir "$1/etc/postgresql-common"
  echo 'create_main_cluster = false' >"$1/etc/postgresql-common/createcluster.conf"
  chroot "$1" apt-get update
  chroot "$1" apt-get install --yes --no-install-recommends postgresql redis-server nginx openjdk-17-jre-headless "${@:2}"
  chroot "$1" apt-get clean
  rm -r "$1"/var/lib/apt/lists/* "$1/etc/resolv.conf" "$1/etc/hostname"
  ln -sf /dev/stdout "$1/var/log/nginx/access.log"
  ln -sf /dev/stderr "$1/var/log/nginx/error.log"
}

echo 'installing Debian and the packages'
unshare --mount --pid --fork --kill-child bash -c "$(declare -f install_debian); install_debian \"\$@\"" - "$root" "${@:2}" \
  >"$work/log" 2>&1 || { tail "$work/log" >&2; exit 1; }

digest() { sha256sum "$1" | cut -d' ' -f1; }

echo 'writing the images'
tar -C "$root" --sort=name -cf "$work/image/debian.tar" .
debian=$(digest "$work/image/debian.tar")
manifest=''

# Usage: image NAME CONFIG [USER VOLUME]
# Adds an image with two layers. The first is Debian. The second has the files from NAME/ in /usr/local/bin, and an
# empty directory VOLUME owned by USER.
image() {
  files=()
  for file in "$here/$1"/*; do
    install -m 755 "$file" "$root/usr/local/bin"
    files+=("usr/local/bin/${file##*/}")
  done
  if [ $# -gt 2 ]; then
    mkdir -p "$root$4"
    chroot "$root" chown "$3:" "$4"
    files+=("${4#/}")
  fi
  tar -C "$root" -cf "$work/image/$1.tar" "${files[@]}"
  cat >"$work/image/$1.json" <<JSON
{"architecture":"$(dpkg --print-architecture)","os":"linux","created":"1970-01-01T00:00:00Z","config":$2,
"rootfs":{"type":"layers","diff_ids":["sha256:$debian","sha256:$(digest "$work/image/$1.tar")"]}}
JSON
  manifest+=${manifest:+,}"{\"Config\":\"$1.json\",\"RepoTags\":[\"$1:debian\"],\"Layers\":[\"debian.tar\",\"$1.tar\"]}"
}

path='"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"'
image postgres '{"Entrypoint":["docker-entrypoint.sh"],"Cmd":["postgres"],"StopSignal":"SIGINT",
"Env":['"$path"',"PGDATA=/var/lib/postgresql/data/pgdata"],"ExposedPorts":{"5432/tcp":{}},
"Volumes":{"/var/lib/postgresql/data":{}}}' postgres /var/lib/postgresql/data
image redis '{"Entrypoint":["docker-entrypoint.sh"],"Cmd":["redis-server"],"Env":['"$path"'],
"ExposedPorts":{"6379/tcp":{}},"WorkingDir":"/data","Volumes":{"/data":{}}}' redis /data
image nginx '{"Entrypoint":["docker-entrypoint.sh"],"Cmd":["nginx","-g","daemon off;"],"StopSignal":"SIGQUIT",
"Env":['"$path"'],"ExposedPorts":{"80/tcp":{}}}'
image java '{"Entrypoint":["java","/usr/local/bin/Notes.java"],"User":"nobody","Env":['"$path"'],
"ExposedPorts":{"8080/tcp":{}},"WorkingDir":"/notes","Volumes":{"/notes":{}}}' nobody /notes

if [ $# -gt 1 ]; then
  cat >"$work/image/debian.json" <<JSON
{"architecture":"$(dpkg --print-architecture)","os":"linux","config":{"Cmd":["bash"],"Env":[$path]},
"rootfs":{"type":"layers","diff_ids":["sha256:$debian"]}}
JSON
  manifest+=',{"Config":"debian.json","RepoTags":["debian:local"],"Layers":["debian.tar"]}'
fi

echo "[$manifest]" >"$work/image/manifest.json"
tar -C "$work/image" -cf "$work/images.tar" .
mv "$work/images.tar" "$1"
echo "$1: $(du -h "$1" | cut -f1)"
