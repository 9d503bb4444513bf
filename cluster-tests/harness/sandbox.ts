/**
 * Runs a command in a sandbox with its own processes, mounts, `/run` and network. The network has
 * no connection to the outside. Nothing that the command starts or changes affects the host, and
 * everything is torn down when the command exits.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'

/** The shell keeps running as the init process, so that it reaps orphans. */
const SCRIPT = `
  ip link set lo up
  ip link add eth0 type veth peer name eth0-end && ip link set eth0-end up
  ip address add 192.0.2.2/24 dev eth0 && ip address add fd00::2/64 dev eth0 nodad
  ip link set eth0 up && ip route add default via 192.0.2.1 dev eth0
  mount -t tmpfs tmpfs /run && mkdir /run/lock /run/tmp || exit
  "$@"
  exit $?`

const NAMESPACES = ['--mount', '--net', '--pid', '--ipc', '--uts']

/** Command prefix that runs a command in the sandbox. Requires root. */
export const SANDBOX: readonly [program: string, ...args: string[]] = [
  'unshare',
  ...[...NAMESPACES, '--fork', '--kill-child', '--mount-proc'],
  ...['sh', '-c', SCRIPT, 'sandbox'],
]

/** Exits with a message from `program` if this process cannot create a sandbox. */
export function requireSandbox(program: string): void {
  const { status, error, stderr } = spawnSync(SANDBOX[0], [...SANDBOX.slice(1), 'true'])
  if (status === 0) return
  const reason = error?.message ?? stderr.toString().trim()
  process.stderr.write(`${program}: requires root and permission to create namespaces: ${reason}\n`)
  process.exit(1)
}

/**
 * Runs a script in a sandbox, with `options` as its argument in JSON, and returns whether it
 * succeeded. Signals do not reach it. It must clean up and exit when its IPC channel closes, which
 * happens when `signal` aborts or this process is killed.
 */
export async function runInSandbox(
  script: string,
  options: unknown,
  { env, signal }: { readonly env: Readonly<Record<string, string>>; readonly signal: AbortSignal },
): Promise<boolean> {
  if (signal.aborted) return false
  const command = [process.execPath, script, JSON.stringify(options)]
  const sandbox = spawn(SANDBOX[0], [...SANDBOX.slice(1), ...command], {
    env: { ...process.env, ...env },
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
    // Use a separate process group. Otherwise Ctrl-C in a terminal would also kill the sandbox's
    // clean-up commands.
    detached: true,
  })
  signal.addEventListener('abort', () => {
    if (sandbox.connected) sandbox.disconnect()
  })
  const [code] = (await once(sandbox, 'exit')) as [number | null]
  return code === 0
}

/** Rejects when the script that {@link runInSandbox} has started must end. */
export function whenInterrupted(): Promise<never> {
  return new Promise((_, fail) => {
    const interrupt = (): void => fail(new Error('interrupted'))
    if (process.connected) process.once('disconnect', interrupt)
    else interrupt()
  })
}
