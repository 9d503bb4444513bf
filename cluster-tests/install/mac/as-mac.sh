#!/bin/bash
# as-mac.sh DIRECTORY NODE COMMAND...: runs a command on an imitation of macOS. Requires root.
#
# /proc, /sys, /run and /dev/shm are empty. PATH has no compiler and no GNU tools: only NODE, git,
# ssh, BusyBox's versions of some standard programs, and anything else in DIRECTORY/bin. As on a Mac,
# sh is Bash at the compatibility level of 3.2, and TMPDIR has 49 characters. preload.cjs changes
# Node itself. DIRECTORY also holds the home directory.
set -euo pipefail
directory=$1 node=$2
shift 2
bin=$directory/bin

if [ ! -e "$bin/uname" ]; then
  mkdir -p "$bin" "$directory/home"
  for tool in basename cat dirname env find grep head ln mkdir mv readlink rm sed tar tr; do
    ln -s "$(command -v busybox)" "$bin/$tool"
  done
  for tool in git ssh; do ! command -v $tool >/dev/null || ln -s "$(command -v $tool)" "$bin/"; done
  ln -s "$BASH" "$bin/sh"
  ln -s "$node" "$bin/node"
  cat >"$bin/uname" <<'SCRIPT'
#!/bin/sh
case ${1:--s} in -s) echo Darwin ;; -m) echo arm64 ;; *) echo Darwin arm64 ;; esac
SCRIPT
  chmod +x "$bin/uname"
fi

# Keep npm's settings, which say how to reach the registry, and the variables of the test.
mapfile -t kept < <(env | grep -iE '^(npm_config_(registry|cache|cafile|prefer_offline)|(https?|no)_proxy|node_extra_ca_certs|esbuild_binary_path|skein_host)=' || :)
exec unshare --mount bash -euc '
  for path in /proc /sys /run /dev/shm /var/lib; do mount --no-mtab -t tmpfs none $path; done
  mkdir -p "$0"
  mount --no-mtab --bind "$BASH" "$(readlink -f /bin/sh)"
  exec env -i TMPDIR="$0" "$@"' /var/lib/folders/abcdefghijklmnopqrstuvwxyz012/T/ \
  HOME="$directory/home" PATH="$bin" BASH_COMPAT=3.2 "${kept[@]}" \
  NODE_OPTIONS="--require $(dirname "$(readlink -f "$0")")/preload.cjs" "$@"
