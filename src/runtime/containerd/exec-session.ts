/** Connects a client to an exec process that a shim has started. */
import { Writable } from 'node:stream'
import { finished } from 'node:stream/promises'
import { callbackify } from 'node:util'
import type { Clock } from '../../base/clock.ts'
import { ProcessOutput } from '../operations/process-output.ts'
import type { ExecProcess } from '../operations/process-session.ts'
import type { ShimProcess } from './shim-process.ts'

const SIGHUP = 1
/** Reported for a process whose shim has died, which kills the whole task. */
const EXIT_CODE_KILLED = 137
/** Ctrl-D */
const END_OF_INPUT = Uint8Array.of(4)

export interface SessionComponents {
  readonly clock: Clock
  /** Aborts when the daemon stops. */
  readonly signal: AbortSignal
  /** Reports the failure of a call that no client is waiting for. */
  readonly onError: (error: unknown) => void
}

interface StartedProcess {
  readonly shim: ShimProcess
  /** The PID on the host, if the process has one. */
  readonly pid: number | undefined
  readonly hasTerminal: boolean
}

export function execSession(
  { clock, signal, onError }: SessionComponents,
  { shim, pid, hasTerminal }: StartedProcess,
): ExecProcess {
  const sources = [shim.stdout, shim.stderr].filter((source) => source !== undefined)
  const closed = Promise.withResolvers<void>()
  let hasExited = false
  const streams = new ProcessOutput(clock, {
    hasTerminal,
    mayDropLateOutput: true,
    setPaused: (isPaused) => {
      for (const source of sources) source[isPaused ? 'pause' : 'resume']()
    },
    hasExited: () => hasExited,
    close: () => {
      // Discard the rest, or a process that keeps running would block.
      for (const source of sources) source.resume().unref()
      closed.resolve()
    },
  })
  shim.stdout?.on('data', (chunk: Uint8Array) => streams.write('stdout', chunk))
  shim.stderr?.on('data', (chunk: Uint8Array) => streams.write('stderr', chunk))
  Promise.all(sources.map((source) => finished(source))).then(
    () => streams.end(),
    (error: Error) => streams.end(error),
  )
  const exited = shim.wait(signal).finally(() => {
    hasExited = true
    shim.stdin?.destroy()
    streams.endAfterLinger()
  })
  const cleanUp = async (): Promise<void> => {
    await Promise.allSettled([exited, closed.promise])
    // The shim may still be writing the output of a process that was left in the background.
    if (!signal.aborted) await shim.delete()
  }
  cleanUp()
    .catch(onError)
    .finally(() => shim.closeStreams())
  const input = inputOf(shim, hasTerminal)
  return {
    input,
    output: streams.output,
    errors: streams.errors,
    resize: (size) => {
      if (hasTerminal && !hasExited) shim.resize(size).catch(onError)
    },
    hangUp: () => {
      if (!hasTerminal) input.end()
      else if (!hasExited) shim.kill(SIGHUP).catch(onError)
      streams.end()
    },
    pid: () => pid,
    exitCode: exited.then(
      (code) => code ?? EXIT_CODE_KILLED,
      (error: unknown) => (onError(error), EXIT_CODE_KILLED),
    ),
  }
}

/** Input that the process does not read before it exits is discarded. */
function inputOf(shim: ShimProcess, hasTerminal: boolean): Writable {
  const { stdin } = shim
  const write = (chunk: Uint8Array, done: () => void): void => {
    if (stdin === undefined || stdin.destroyed) done()
    else stdin.write(chunk, () => done())
  }
  const close = async (): Promise<void> => {
    if (stdin === undefined || stdin.destroyed) return
    try {
      await shim.closeInput()
    } finally {
      stdin.destroy()
    }
  }
  const input = new Writable({
    write: (chunk: Uint8Array, _encoding, done) => write(chunk, done),
    final: (done) => {
      // A terminal cannot be half-closed, so send Ctrl-D, which makes a shell exit.
      if (hasTerminal) write(END_OF_INPUT, done)
      else callbackify(close)(done)
    },
  })
  // The empty error handler loses nothing: a writer finds the error in `input.errored`.
  return input.on('error', () => {})
}
