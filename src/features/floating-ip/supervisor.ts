/**
 * Starts keepalived under a shell script that outlives the daemon. When the uptime passes the
 * number in the file `lease`, the script drops to the lowest priority, and stops keepalived once
 * the address is elsewhere. It removes the address after any exit.
 */
import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { SCOPE } from '../../host/keeper/keeper-launch.ts'
import { identifyStartedProcess, type ProcessIdentity } from '../../host/process-identity.ts'
import { toolEnvironment } from '../../host/run-command.ts'

/** It first waits until the daemon has recorded its PID, so no keepalived can run unnoticed. */
const SCRIPT = `echo
read -r _ || exit
exec </dev/null >/dev/null
trap 'kill $keepalived || exit' TERM
keepalived --dont-fork --dont-respawn --vrrp --use-file="$PWD/keepalived.conf" \\
  --pid="$PWD/keepalived.pid" --vrrp_pid="$PWD/vrrp.pid" &
keepalived=$!
is_leased() {
  read -r end <lease && IFS=. read -r now _ </proc/uptime && [ "$now" -lt "$end" ]
}
(
  while [ -e lease ]; do
    while is_leased; do sleep $((end - now)); done
    echo -1 1<>preferred
    sleep 5
    is_leased || [ -n "$(ip address show to "$1")" ] || break
  done
  kill $$
) &
wait $keepalived
wait $keepalived
ip address del "$1" dev "$2"
kill -KILL 0
`

interface Launch {
  readonly directory: string
  readonly prefix: string
  readonly device: string
  readonly record: (identity: ProcessIdentity) => Promise<void>
}

/** @throws RUNTIME_FAILED */
export async function startSupervisor(launch: Launch): Promise<void> {
  const script = join(launch.directory, 'supervise.sh')
  await writeFile(script, SCRIPT)
  const command = ['/bin/sh', script, launch.prefix, launch.device]
  if (existsSync('/run/systemd/system') && (await tryRun([...SCOPE, ...command], launch))) return
  if (!(await tryRun(command, launch)))
    throw new SwarmError('RUNTIME_FAILED', `/bin/sh could not run ${script}`)
}

async function tryRun([file = '', ...args]: readonly string[], launch: Launch): Promise<boolean> {
  const child = spawn(file, args, {
    detached: true,
    cwd: launch.directory,
    env: toolEnvironment(),
    stdio: ['pipe', 'pipe', 'ignore'],
  })
  const pid = await new Promise<number | undefined>((resolve) => {
    const fail = (): void => resolve(undefined)
    child.once('error', fail).once('exit', fail)
    child.stdin.on('error', fail)
    child.stdout.once('data', () => resolve(child.pid))
  })
  child.unref()
  if (pid === undefined) return false
  try {
    await launch.record(identifyStartedProcess(pid))
    child.stdin.write('\n')
  } finally {
    child.stdin.end()
  }
  return true
}
