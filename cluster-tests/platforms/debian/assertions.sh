# Sourced before each script that a test runs in a guest.
trap 'echo "failed at ${BASH_SOURCE[0]##*/}:$LINENO: $BASH_COMMAND" >&2' ERR

# is ACTUAL EXPECTED, where EXPECTED may contain wildcards.
is() {
  [[ $1 == $2 ]] || { echo "line ${BASH_LINENO[0]}: expected \"$2\", got \"$1\"" >&2; return 1; }
}

# eventually COMMAND...: repeats the command until it succeeds, for at most five minutes.
eventually() {
  local end=$((SECONDS + 300))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || { "$@"; return; }
    sleep 0.5
  done
}

# api PATH [CURL-OPTION...]: much cheaper than the CLI in a guest.
api() {
  curl -sS --fail-with-body --unix-socket /run/skein/skein.sock -H 'Content-Type: application/json' \
    "http://skein$1" "${@:2}"
}

# cgroup_of CONTAINER
cgroup_of() {
  echo "/sys/fs/cgroup$(cut -d: -f3 "/proc/$(api "/containers/$1/json" | jq .State.Pid)/cgroup")"
}
