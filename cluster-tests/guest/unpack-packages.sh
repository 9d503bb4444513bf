#!/bin/sh
# Downloads exactly these Debian packages and unpacks them into FOLDER/root without installing
# them. Usage: unpack-packages.sh FOLDER PACKAGE...
set -eu
. "$(dirname "$0")/apt-proxy.sh"
target=$1
shift
rm -rf "$target/packages" "$target/root"
mkdir -p "$target/packages" "$target/root"
# The _apt user cannot write here, so apt downloads as root and prints a warning.
(cd "$target/packages" && apt-get download -qq "$@" 2>"$target/fetch.log") || {
  cat "$target/fetch.log" >&2
  exit 1
}
for package in "$target"/packages/*.deb; do dpkg -x "$package" "$target/root"; done
rm -rf "$target/packages"
