/**
 * The first process inside a proot(1): a static busybox with a script, both in the image's copy.
 *
 * proot ends with the last process that it traces and forgets how a killed one ended. So this
 * script waits for the task's own program, ends its leftovers, and exits with its exit code. It
 * passes the program's pid out through descriptor 3: signals must reach the program, and proot
 * ignores them. A check needs no session of its own: it is killed together with its proot.
 */
import { constants } from 'node:fs'
import { copyFile, mkdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Its path in the root. */
const DIRECTORY = '/.skein'

/** The words that begin it; `task` or `check` and the command follow. */
export const GUEST_INIT: readonly string[] = [`${DIRECTORY}/busybox`, 'sh', `${DIRECTORY}/init`]

/**
 * busybox runs its own applets instead of programs of the same name unless they are called by path,
 * so the script looks up the path.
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

/** Puts it into `root`. `busybox` is the host's, statically linked. */
export async function writeGuestInit(root: string, busybox: string): Promise<void> {
  const directory = join(root, DIRECTORY)
  await rm(directory, { recursive: true, force: true })
  await mkdir(directory)
  await copyFile(busybox, join(directory, 'busybox'), constants.COPYFILE_FICLONE)
  await writeFile(join(directory, 'init'), SCRIPT, { mode: 0o644 })
}
