/**
 * The init process inside proot(1): a static busybox and a script, both placed in the copied root.
 *
 * proot exits with the last process that it traces, and loses the exit status of a process that was
 * killed. This script therefore waits for the task's program, kills any leftover processes and
 * exits with the program's exit code. It reports the program's PID on descriptor 3, because proot
 * ignores signals, so they must be sent to the program itself. A health check needs no session of
 * its own, because it is killed together with its proot process.
 */
import { constants } from 'node:fs'
import { copyFile, mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { removeTree } from '../../host/files/tree-removal.ts'

/** The directory inside the root that holds busybox and the script. */
const DIRECTORY = '/.skein'

/** The command that runs the script. Append `task` or `check`, then the program's arguments. */
export const GUEST_INIT: readonly string[] = [`${DIRECTORY}/busybox`, 'sh', `${DIRECTORY}/init`]

/**
 * busybox runs its own applets instead of programs of the same name unless the program is called by
 * path, so the script looks up the program's path first.
 */
const SCRIPT = `purpose=$1 program=$2
shift 2
case $program in
  */*) ;;
  *)
    IFS=:
    for directory in $PATH; do
      [ -f "$directory/$program" ] && [ -x "$directory/$program" ] || continue
      program=$directory/$program
      break
    done
    unset IFS
    ;;
esac
case $program in
  */*) ;;
  *)
    echo "$program: not found in PATH ($PATH)" >&2
    exit 127
    ;;
esac
busybox=${DIRECTORY}/busybox
trap : HUP INT TERM
if [ "$purpose" = task ]; then
  $busybox setsid $busybox sh -c 'echo $$ >&3; exec "$@" 3>&-' sh "$program" "$@"
else
  "$program" "$@"
fi
code=$?
while read -r key tracer; do
  [ "$key" != TracerPid: ] || break
done </proc/self/status
# 0 is the tracer of every process that has none.
[ "\${tracer:-0}" -gt 0 ] || exit $code
for status in $($busybox grep -ls "^TracerPid:.$tracer\\$" /proc/[0-9]*/status); do
  pid=\${status#/proc/}
  [ "\${pid%/*}" = $$ ] || kill -KILL "\${pid%/*}" 2>/dev/null
done
exit $code
`

/** Installs the script and the host's statically linked `busybox` in `root`. */
export async function writeGuestInit(root: string, busybox: string): Promise<void> {
  const directory = join(root, DIRECTORY)
  await removeTree(directory)
  await mkdir(directory)
  await copyFile(busybox, join(directory, 'busybox'), constants.COPYFILE_FICLONE)
  await writeFile(join(directory, 'init'), SCRIPT, { mode: 0o644 })
}
