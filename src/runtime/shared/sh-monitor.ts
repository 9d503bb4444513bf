/**
 * The fallback monitor: `/bin/sh` waits for one command and writes its exit code. It is used for
 * OCI runtimes if conmon is missing, and by the process executor. Its log is raw, with one file per
 * stream and no timestamps. After the command exits, the monitor flushes the file system, so that
 * the exit code survives a power cut even while the daemon is down. The monitor's stderr is the
 * task's log, so errors from `sync` are discarded.
 *
 * The shell catches HUP, INT and TERM with an empty handler rather than ignoring them, because the
 * command would inherit an ignored signal, whereas a handler is reset to the default. The command
 * runs in the foreground, because POSIX shells make background commands ignore SIGINT.
 */
import { spawn } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import { SwarmError } from '../../base/errors.ts'
import type { TaskFiles } from './task-files.ts'
import { inScope, type TaskScope } from './task-scope.ts'

const SCRIPT = `trap : HUP INT TERM
exit_file=$1; shift
"$@" </dev/null
echo "$?" >"$exit_file.tmp" && mv "$exit_file.tmp" "$exit_file"
sync -f "$exit_file" 2>/dev/null
`

interface ShMonitorRequest {
  readonly argv: readonly string[]
  readonly cwd: string
  readonly env: Readonly<Record<string, string>>
  readonly scope: TaskScope | undefined
}

/**
 * Starts a monitor in its own session and returns its PID.
 * @throws RUNTIME_FAILED
 */
export function spawnShMonitor(files: TaskFiles, request: ShMonitorRequest): Promise<number> {
  const stdout = openSync(files.rawLog('stdout'), 'a', 0o600)
  const stderr = openSync(files.rawLog('stderr'), 'a', 0o600)
  try {
    const monitor = ['/bin/sh', '-c', SCRIPT, 'skein-monitor', files.exit, ...request.argv]
    const [file = '', ...args] = inScope(request.scope, monitor)
    const child = spawn(file, args, {
      detached: true,
      stdio: ['ignore', stdout, stderr],
      cwd: request.cwd,
      env: { ...request.env },
    })
    child.unref()
    return new Promise((resolve, reject) => {
      child.once('error', (cause) => {
        reject(new SwarmError('RUNTIME_FAILED', 'cannot run the sh monitor', { cause }))
      })
      child.once('spawn', () => {
        resolve(child.pid ?? 0)
      })
    })
  } finally {
    closeSync(stdout)
    closeSync(stderr)
  }
}
