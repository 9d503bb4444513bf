/**
 * Starts an exec process by running a host command (`crun exec` or `nsenter`) with pipes or a
 * terminal as its streams. The command exits with the exec process's exit code.
 */
import { spawn } from 'node:child_process'
import type { ChildProcess } from 'node:child_process'
import { Socket } from 'node:net'
import { PassThrough, Readable, Writable, pipeline } from 'node:stream'
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ExecProcess, ExecProcessRequest, TerminalSize } from './process-session.ts'
import { findTool } from '../../host/find-tool.ts'
import { hasErrno } from '../../base/json-file.ts'
import { identifyProcess } from '../../host/process-identity.ts'
import { ProcessOutput } from './process-output.ts'
import { Terminal, resizeProcessTerminal } from './terminal.ts'

/** As in shells, a process that is killed by a signal exits with 128 plus the signal number. */
const SIGNAL_EXIT_BASE = 128
/** Signal numbers by name. Node reports only the name. */
const { signals } = process.getBuiltinModule('node:os').constants

/** How long a terminal resize waits for the exec process to appear. */
const START_WAIT_MS = 5_000
const POLL_MS = 25

interface ExecCommand extends Pick<ExecProcessRequest, 'streams' | 'terminal'> {
  readonly argv: readonly string[]
  readonly env: Readonly<Record<string, string>>
  /**
   * Returns the exec process's PID once it is known. Omit this if the command itself becomes the
   * exec process.
   */
  readonly pid?: () => number | undefined
}

/**
 * Resolves once the command is running.
 * @throws UNAVAILABLE if it cannot be run, or if terminals are not available
 */
export async function startExecProcess(clock: Clock, command: ExecCommand): Promise<ExecProcess> {
  return command.terminal === undefined
    ? await startWithPipes(command)
    : await startWithTerminal(clock, command, command.terminal)
}

async function startWithPipes(command: ExecCommand): Promise<ExecProcess> {
  const { argv, env, streams } = command
  const [file = '', ...args] = argv
  const stdio = streams === 'none' ? 'ignore' : 'pipe'
  const child = spawn(file, args, {
    // In its own session, the process does not receive signals that are sent to the daemon.
    detached: true,
    stdio: [streams === 'all' ? 'pipe' : 'ignore', stdio, stdio],
    env: { ...env },
  })
  const exitCode = waitForExitCode(child)
  await untilStarted(child)
  if (streams === 'none') child.unref()
  const { stdin, stdout, stderr } = child
  // The process may exit without reading all its input.
  stdin?.on('error', () => {})
  const [output, errors] = [bufferOutput(stdout), bufferOutput(stderr)]
  return {
    input: stdin ?? discardingStream(),
    output,
    errors,
    resize: () => {},
    hangUp: () => {
      child.unref()
      stdin?.end()
      output.resume()
      errors.resume()
      for (const stream of [stdout, stderr]) {
        // Abandoned streams must not keep the daemon from exiting.
        if (stream instanceof Socket) stream.unref()
      }
    },
    pid: command.pid ?? (() => child.pid),
    exitCode,
  }
}

/**
 * Pipes a child's output into a buffer right away, because Node discards the output of a child that
 * exits before anything has read it.
 */
function bufferOutput(stream: Readable | null): Readable {
  if (stream === null) return Readable.from([])
  const copy = new PassThrough()
  // Errors are ignored here because `pipeline` passes them on to the reader of the copy.
  pipeline(stream, copy, () => {})
  return copy
}

async function startWithTerminal(
  clock: Clock,
  { argv, env, ...command }: ExecCommand,
  size: TerminalSize,
): Promise<ExecProcess> {
  const terminal = Terminal.open(size)
  const { descriptor, input, output } = terminal
  // setsid makes this the controlling terminal, which is required for signals such as Ctrl-C. Its
  // path is resolved here because `spawn` would search the host with the container's PATH.
  const child = spawn(findTool('setsid') ?? '/usr/bin/setsid', ['-c', ...argv], {
    stdio: [descriptor, descriptor, descriptor],
    env: { ...env },
  })
  const { pid = () => child.pid } = command
  const exitCode = waitForExitCode(child)
  try {
    await untilStarted(child)
  } catch (error) {
    output.destroy()
    throw error
  } finally {
    terminal.closeChildSide()
  }
  let desiredSize = size
  const resizeInnerTerminal = async (): Promise<void> => {
    const deadline = clock.monotonicMs() + START_WAIT_MS
    while (pid() === undefined && clock.monotonicMs() < deadline) await delay(clock, POLL_MS)
    const execPid = pid()
    if (execPid !== undefined) resizeProcessTerminal(execPid, desiredSize)
  }
  const streams = terminalOutput(clock, terminal, pid)
  return {
    input,
    output: streams.output,
    errors: undefined,
    resize: (next) => {
      desiredSize = next
      terminal.resize(next)
      void resizeInnerTerminal()
    },
    hangUp: () => streams.end(),
    pid,
    exitCode,
  }
}

function terminalOutput(
  clock: Clock,
  terminal: Terminal,
  pid: () => number | undefined,
): ProcessOutput {
  const { output } = terminal
  const streams = new ProcessOutput(clock, {
    hasTerminal: true,
    setPaused: (isPaused) => void (isPaused ? output.pause() : output.resume()),
    hasExited: () => {
      const execPid = pid()
      return execPid !== undefined && identifyProcess(execPid) === undefined
    },
    close: () => void output.destroy(),
  })
  output.on('data', (chunk: Uint8Array) => streams.write('stdout', chunk))
  output.once('end', () => {
    streams.write('stdout', Buffer.concat([...terminal.readRemaining()]))
    streams.end()
  })
  // A terminal reports the program's exit as EIO.
  output.on('error', (error) => streams.end(hasErrno(error, 'EIO') ? undefined : error))
  return streams
}

async function untilStarted(child: ChildProcess): Promise<void> {
  const started = Promise.withResolvers<void>()
  child.once('spawn', started.resolve)
  child.once('error', (cause) => {
    started.reject(
      new SwarmError('UNAVAILABLE', `${child.spawnfile} could not be started`, { cause }),
    )
  })
  await started.promise
}

function waitForExitCode(child: ChildProcess): Promise<number> {
  return new Promise((resolve) => {
    child.once('exit', (code, signal) => {
      resolve(code ?? SIGNAL_EXIT_BASE + (signal === null ? 0 : signals[signal]))
    })
  })
}

function discardingStream(): Writable {
  return new Writable({ write: (_chunk, _encoding, done) => done() })
}
