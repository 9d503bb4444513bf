/**
 * The launcher, a POSIX shell script through which a supervisor starts the daemon. It alone rolls
 * back a release on trial, and runs nothing from that release to do so. `trial-files.ts` describes
 * the files that it shares with the daemon.
 *
 * A release gets one start. If the launcher runs again before the release is confirmed, the daemon
 * has exited or the machine has restarted, and it restores the previous executable. A background
 * watchdog covers a daemon that keeps running without confirming.
 *
 * An upgrade over the mesh does not replace the launcher, so later releases must keep working with
 * this one.
 */
import { LAUNCHED_VARIABLE, ON_TRIAL_VARIABLE } from '../../host/launch-variables.ts'

export const LAUNCHER = `#!/bin/sh
# Starts the Skein daemon, and restores the previous executable if an upgrade fails.
#
#   skein-launcher EXECUTABLE daemon [OPTION...]   Run this from a supervisor that restarts it.
#   skein-launcher --exited EXECUTABLE             Optional: records systemd's $EXIT_STATUS.
#
# There is no "set -e", because the daemon must start even if the disk is full or read-only.

mode=start
if [ "$1" = --exited ]; then mode=exited; shift; fi
case $1 in
  /*) executable=$1; shift ;;
  *) echo 'Usage: skein-launcher /PATH/TO/skein daemon [OPTION...]' >&2; exit 2 ;;
esac
if [ -L "$executable" ]; then executable=$(readlink -f "$executable"); fi
state=\${executable%/*}/.\${executable##*/}.upgrade
program=$executable

on_trial() { [ -e "$state/previous" ] && [ "$executable" -ef "$state/candidate" ]; }

flush() { sync "$@" 2>/dev/null || sync; }

# Sets $line to the first line of a file, or to nothing.
read_line() { line=; { read -r line <"$1"; } 2>/dev/null; }

record() { printf '%s\\n' "$2" >"$state/$1" && flush "$state/$1" "$state"; }

# The rename is the only step that counts, and it needs no free space. It fails if the daemon has
# just confirmed the release. The first reason is kept if a rollback has to be repeated.
roll_back() {
  [ -s "$state/reason" ] || record reason "$1"
  [ ! -e "$executable" ] || on_trial || return
  mv -f "$state/previous" "$executable" || return
  flush "\${executable%/*}/" "$state"
  echo "skein-launcher: restored the previous executable: $1" >&2
  rm -f "$state/candidate"
  [ -s "$state/reason" ] || record reason "$1" || true
}

# Sets $started_at to the daemon's start time, because a later process may reuse its PID.
find_daemon() {
  read_line /proc/$$/stat
  set -- \${line##*) }
  started_at=\${20}
  [ -n "$1" ] && [ "$1" != Z ]
}

is_running() { find_daemon && [ "$started_at" = "$daemon" ]; }

# Counts sleeps instead of reading the time, because the clock may be set at any moment.
watch() {
  left=$1
  while [ "$left" -gt 0 ]; do
    sleep 1
    is_running && on_trial || return
    left=$((left - 1))
  done
  roll_back "the new daemon did not become healthy within $1 s" || on_trial || return
  kill -s TERM $$
  for left in 5 4 3 2 1; do
    sleep 1
    is_running || return
  done
  kill -s KILL $$
}

# Succeeds if the release may start. Otherwise it sets $failure.
begin_trial() {
  read_line /proc/sys/kernel/random/boot_id
  boot=$line
  if [ -e "$state/started" ]; then
    read_line "$state/started"
    failure='the machine restarted before the new daemon was healthy'
    [ "$line" = "$boot" ] || return
    read_line "$state/exit"
    failure="the new daemon \${line:-exited} before it was healthy"
    return 1
  fi
  failure='the new executable cannot be run'
  [ -x "$executable" ] && [ -s "$executable" ] || return
  failure="$state/timeout is damaged"
  read_line "$state/timeout"
  timeout=$line
  [ "$timeout" -gt 0 ] 2>/dev/null || return
  failure="$state is not writable, or its disk is full"
  record started "$boot" || return
  failure='/proc is not mounted'
  find_daemon || return
  daemon=$started_at
  # The second fork keeps the watchdog from remaining as a zombie child of the daemon.
  (watch "$timeout" &)
}

if [ $mode = exited ]; then
  on_trial && [ -e "$state/started" ] || exit 0
  case $EXIT_CODE:$EXIT_STATUS in
    exited:12[67]) record exit "could not be executed (status $EXIT_STATUS), and exited" ;;
    exited:*) record exit "exited with status $EXIT_STATUS" ;;
    killed:* | dumped:*) record exit "was killed by SIG$EXIT_STATUS" ;;
  esac
  exit 0
fi

unset ${ON_TRIAL_VARIABLE}
if on_trial; then
  if begin_trial; then
    export ${ON_TRIAL_VARIABLE}=1
  else
    roll_back "$failure" || program=$state/previous
  fi
elif [ -e "$state/previous" ] && [ ! -e "$executable" ]; then
  roll_back 'the new executable has disappeared' || program=$state/previous
elif [ -e "$state/candidate" ]; then
  if [ "$executable" -ef "$state/previous" ]; then
    record reason 'the daemon stopped before it had installed the new executable'
  elif [ -e "$state/previous" ]; then
    record reason 'the executable was replaced by hand or by a package during the upgrade'
  fi
  if [ -e "$state/retired" ]; then record confirmed '' && rm -f "$state/retired"; fi
  rm -f "$state/previous" "$state/next" "$state/candidate"
fi

export ${LAUNCHED_VARIABLE}="$executable"
exec "$program" "$@"
`
