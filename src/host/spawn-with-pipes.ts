/**
 * Spawns a process whose standard streams are real pipes. Node's own 'pipe' streams are sockets,
 * which a program cannot reopen as /dev/stdin, /dev/stdout or /dev/stderr. Node cannot create
 * pipes, so its sockets are used if the addon is missing.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { closeSync, fchmodSync } from 'node:fs'
import { Socket } from 'node:net'
import { loadNative } from './addon.ts'
import { nullStream } from './null-stream.ts'

/** Lets the program reopen a pipe after it has switched users. Pipes have no path to protect. */
const PIPE_MODE = 0o666

interface PipeAddon {
  /** Returns the read and write descriptors of a new pipe (`native/terminal.c`). */
  openPipe(): readonly [number, number]
}

interface SpawnOptions {
  readonly env: Readonly<Record<string, string>>
  /** If false, the process reads from a null device. */
  readonly hasInput: boolean
}

/** A child process and our ends of its streams. The caller must close or drain them. */
export interface PipedProcess {
  readonly child: ChildProcess
  readonly stdin: Socket | undefined
  readonly stdout: Socket
  readonly stderr: Socket
}

/**
 * Starts `argv` in a new session, where it does not receive the daemon's signals.
 * @throws TypeError if the arguments cannot be passed to a program
 */
export function spawnWithPipes(
  [file = '', ...args]: readonly string[],
  { env, hasInput }: SpawnOptions,
): PipedProcess {
  const options = { detached: true, env: { ...env } }
  const addon = loadNative()
  if (addon.type === 'absent') {
    const child = spawn(file, args, { ...options, stdio: [hasInput ? 'pipe' : nullStream()] })
    const [stdin, stdout, stderr] = child.stdio as unknown as [Socket | null, Socket, Socket]
    return { child, stdin: stdin ?? undefined, stdout, stderr }
  }
  using childEnds = new DisposableStack()
  using ourEnds = new DisposableStack()
  const open = (direction: Direction): Pipe => {
    const pipe = openPipe(addon.native as unknown as PipeAddon, direction)
    childEnds.adopt(pipe.descriptor, closeSync)
    ourEnds.adopt(pipe.stream, (stream) => void stream.destroy())
    return pipe
  }
  const input = hasInput ? open('to child') : undefined
  const [output, errors] = [open('from child'), open('from child')]
  const stdio = [input?.descriptor ?? nullStream(), output.descriptor, errors.descriptor] as const
  const child = spawn(file, args, { ...options, stdio: [...stdio] })
  ourEnds.move()
  child.once('exit', () => input?.stream.destroy()).once('error', () => input?.stream.destroy())
  return { child, stdin: input?.stream, stdout: output.stream, stderr: errors.stream }
}

type Direction = 'to child' | 'from child'

interface Pipe {
  /** The child's end. */
  readonly descriptor: number
  /** Our end. */
  readonly stream: Socket
}

function openPipe(addon: PipeAddon, direction: Direction): Pipe {
  const [readEnd, writeEnd] = addon.openPipe()
  fchmodSync(readEnd, PIPE_MODE)
  if (direction === 'from child') {
    return { descriptor: writeEnd, stream: new Socket({ fd: readEnd, writable: false }) }
  }
  const stream = new Socket({ fd: writeEnd, readable: false })
  // A pipe cannot be half-closed, so the child sees the end of its input only when we close it.
  return { descriptor: readEnd, stream: stream.once('finish', () => stream.destroy()) }
}
