/**
 * Runs `uml` guests with Debian's User Mode Linux. Such a guest has one processor, boots in two
 * seconds, and provides real IPVS, network namespaces and devices, but no nftables for IP. It needs
 * ptrace and as much space in /dev/shm as it has memory, but no privileges.
 */
import { accessSync, constants } from 'node:fs'
import { ControlFolder, GuestError, MEMORY_MIB, TIMEOUT_MS } from './guest-run.ts'
import type { GuestResult, GuestRun } from './guest-run.ts'
import { runMachine } from './machine.ts'

const KERNEL = '/usr/bin/linux.uml'
/** Skips the kernel's delay-loop calibration, which is unreliable under load anyway. */
const LOOPS_PER_JIFFY = 12_000_000
/** File descriptors for the command's standard output and error, and for the console. */
const [OUT, ERR, CONSOLE] = [3, 4, 5] as const

/** Returns the reason why User Mode Linux is unavailable, or undefined if it works. */
export function umlUnavailableReason(): string | undefined {
  try {
    accessSync(KERNEL, constants.X_OK)
    return undefined
  } catch {
    return `${KERNEL} is missing: install the package user-mode-linux`
  }
}

/**
 * Runs a command in a new User Mode Linux guest. `kernel` is its program and extra parameters.
 * @throws GuestError
 */
export async function runInUml(
  run: GuestRun,
  kernel: readonly string[] = [KERNEL],
): Promise<GuestResult> {
  using control = new ControlFolder(run, ['uml-init.sh', 'session.sh'])
  const { timeoutMs = TIMEOUT_MS } = run
  const { isTimedOut, output, pipes } = await runMachine({
    command: [...kernel, ...kernelArguments(run, control)],
    environment: { PATH: '/usr/bin:/bin', HOME: '/root', TERM: 'dumb' },
    pipes: 3,
    timeoutMs,
  })
  const [stdout = '', stderr = '', console = ''] = pipes
  const { status } = control
  if (status !== undefined) return { status, stdout, stderr }
  const problem = isTimedOut ? `did not end within ${timeoutMs} ms` : 'ended without a status'
  throw new GuestError(`uml guest: ${problem}\n${output}\n${console}\n${stdout}\n${stderr}`)
}

function kernelArguments(run: GuestRun, control: ControlFolder): string[] {
  return [
    ...['root=/dev/root', 'rootfstype=hostfs', 'rootflags=/', 'ro'],
    `mem=${run.memoryMib ?? MEMORY_MIB}M`,
    ...['umid=guest', `uml_dir=${control.path}/`],
    ...[`init=${control.file('uml-init.sh')}`, `skein_control=${control.path}`],
    ...['con=null', `con0=null,fd:${CONSOLE}`],
    ...['ssl=null', `ssl0=null,fd:${OUT}`, `ssl1=null,fd:${ERR}`],
    ...['loglevel=4', 'noreboot', `lpj=${LOOPS_PER_JIFFY}`],
  ]
}
