/**
 * Runs a virtual machine's process so that it and all its children die with this process, however
 * this process exits. It runs in a PID namespace with a shell as init. User Mode Linux cannot be
 * the init process itself, because it ends a panic by aborting and PID 1 ignores that signal.
 */
import { spawn, spawnSync, type ChildProcess, type StdioOptions } from 'node:child_process'
import type { Readable } from 'node:stream'

/**
 * The program to start. Descriptors 1 and 2 carry its own output, and `pipes` additional
 * descriptors are opened, starting at 3.
 */
interface MachineOptions {
  readonly command: readonly string[]
  readonly environment: Readonly<Record<string, string>>
  readonly pipes: number
  readonly timeoutMs: number
  /** Kills the machine. */
  readonly signal?: AbortSignal
}

/** The outcome and output of the process. */
interface MachineResult {
  readonly isTimedOut: boolean
  /** Standard output and error of the process itself. */
  readonly output: string
  /** The data received on each pipe. */
  readonly pipes: readonly string[]
}

const IN_NAMESPACE = [
  'unshare',
  '--pid',
  '--fork',
  '--kill-child=KILL',
  'sh',
  '-c',
  '"$@"; exit $?',
  'guest',
]
const FIRST_PIPE = 3

/** Runs the program until it exits. */
export async function runMachine(options: MachineOptions): Promise<MachineResult> {
  const setprivArgs = ['--pdeathsig', 'KILL', ...(canCreatePidNamespace() ? IN_NAMESPACE : [])]
  const stdio: StdioOptions = [
    'ignore',
    'pipe',
    'pipe',
    ...Array<'pipe'>(options.pipes).fill('pipe'),
  ]
  const child = spawn('setpriv', [...setprivArgs, ...options.command], {
    stdio,
    detached: true,
    env: options.environment,
  })
  const output = Promise.all([readStream(child, 1), readStream(child, 2)])
  const pipes = Array.from({ length: options.pipes }, (_, index) =>
    readStream(child, FIRST_PIPE + index),
  )
  let isTimedOut = false
  const timer = setTimeout(() => {
    isTimedOut = true
    killGroup(child)
  }, options.timeoutMs)
  options.signal?.addEventListener('abort', () => killGroup(child))
  try {
    await untilExit(child)
    return { isTimedOut, output: (await output).join(''), pipes: await Promise.all(pipes) }
  } finally {
    clearTimeout(timer)
  }
}

/**
 * Returns whether this process can create a PID namespace. Ordinary users cannot, nor can root in
 * most containers. Without a namespace, we kill the process group instead.
 */
function canCreatePidNamespace(): boolean {
  return spawnSync('unshare', ['--pid', '--fork', 'true']).status === 0
}

function untilExit(child: ChildProcess): Promise<void> {
  return new Promise((resolve, reject) => {
    child.once('error', reject)
    child.once('exit', () => resolve())
  })
}

/** Reads one of the child's output streams to the end. */
async function readStream(child: ChildProcess, descriptor: number): Promise<string> {
  const stream = child.stdio[descriptor] as Readable
  const chunks: Buffer[] = []
  stream.on('data', (chunk: Buffer) => chunks.push(chunk))
  await new Promise((resolve) => {
    stream.once('close', resolve)
    // A dying guest resets the connection. Keep the data received so far.
    stream.on('error', () => {})
  })
  return Buffer.concat(chunks).toString('utf8')
}

function killGroup(child: ChildProcess): void {
  if (child.pid === undefined || child.exitCode !== null) return
  try {
    process.kill(-child.pid, 'SIGKILL')
  } catch (error) {
    // The group may have exited already.
    if (!(error instanceof Error && 'code' in error && error.code === 'ESRCH')) throw error
  }
}
