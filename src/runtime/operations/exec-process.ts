/**
 * Starts an exec process by running a host command (`crun exec` or `nsenter`) with pipes or a
 * terminal as its streams. The command exits with the exec process's exit code.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { Readable, Writable } from 'node:stream'
import { finished } from 'node:stream/promises'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, hasErrno } from '../../base/errors.ts'
import type { ExecProcess, ExecProcessRequest, TerminalSize } from './process-session.ts'
import { findTool } from '../../host/find-tool.ts'
import { nullStream } from '../../host/null-stream.ts'
import { identifyProcess } from '../../host/process-identity.ts'
import { spawnWithPipes, type PipedProcess } from '../../host/spawn-with-pipes.ts'
import { ProcessOutput } from './process-output.ts'
import { Terminal, resizeProcessTerminal } from './terminal.ts'

/** As in shells, a process that is killed by a signal exits with 128 plus the signal number. */
const SIGNAL_EXIT_BASE = 128
/** Signal numbers by name. Node reports only the name. */
const { signals } = process.getBuiltinModule('node:os').constants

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
  if (command.terminal !== undefined) return startWithTerminal(clock, command, command.terminal)
  return await (command.streams === 'none'
    ? startDetached(command)
    : startWithPipes(clock, command))
}

async function startDetached({ argv, env, pid }: ExecCommand): Promise<ExecProcess> {
  const [file = '', ...args] = argv
  const stdio = [nullStream(), nullStream(), nullStream()]
  const child = spawn(file, args, { detached: true, stdio, env: { ...env } })
  const exitCode = waitForExitCode(child)
  await untilStarted(child)
  child.unref()
  return {
    input: discardingStream(),
    output: Readable.from([]),
    errors: Readable.from([]),
    resize: () => {},
    hangUp: () => {},
    pid: pid ?? (() => child.pid),
    exitCode,
  }
}

async function startWithPipes(clock: Clock, command: ExecCommand): Promise<ExecProcess> {
  const { argv, env, streams } = command
  const spawned = spawnWithPipes(argv, { env, hasInput: streams === 'all' })
  const { child, stdin } = spawned
  const exitCode = waitForExitCode(child)
  // The process may exit without reading all its input.
  stdin?.on('error', () => {})
  const piped = pipedOutput(clock, spawned)
  await untilStarted(child)
  return {
    input: stdin ?? discardingStream(),
    output: piped.output,
    errors: piped.errors,
    resize: () => {},
    hangUp: () => {
      child.unref()
      stdin?.end()
      piped.end()
    },
    pid: command.pid ?? (() => child.pid),
    exitCode,
  }
}

/** Collects a process's output until its pipes close, or until shortly after it has exited. */
function pipedOutput(clock: Clock, { child, stdout, stderr }: PipedProcess): ProcessOutput {
  const pipes = [stdout, stderr]
  const streams = new ProcessOutput(clock, {
    hasTerminal: false,
    mayDropLateOutput: true,
    setPaused: (isPaused) => {
      for (const pipe of pipes) pipe[isPaused ? 'pause' : 'resume']()
    },
    hasExited: () => child.exitCode !== null || child.signalCode !== null,
    close: () => {
      // Discard the rest, because closing the pipes would kill the remaining writers with SIGPIPE.
      for (const pipe of pipes) pipe.resume().unref()
    },
  })
  stdout.on('data', (chunk: Uint8Array) => streams.write('stdout', chunk))
  stderr.on('data', (chunk: Uint8Array) => streams.write('stderr', chunk))
  Promise.all(pipes.map((pipe) => finished(pipe))).then(
    () => streams.end(),
    (error: Error) => streams.end(error),
  )
  child.once('exit', () => streams.endAfterLinger())
  return streams
}

async function startWithTerminal(
  clock: Clock,
  { argv, env, ...command }: ExecCommand,
  size: TerminalSize,
): Promise<ExecProcess> {
  const terminal = Terminal.open(size)
  const { descriptor } = terminal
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
    terminal.output.destroy()
    throw error
  }
  return {
    ...connectTerminal(clock, terminal, { pid, exitCode }),
    resize: (next) => {
      terminal.resize(next)
      const execPid = pid()
      if (execPid !== undefined && child.exitCode === null) resizeProcessTerminal(execPid, next)
    },
  }
}

/** Makes `terminal` the streams of a process that has started. */
export function connectTerminal(
  clock: Clock,
  terminal: Terminal,
  { pid, exitCode }: Pick<ExecProcess, 'pid' | 'exitCode'>,
): ExecProcess {
  const streams = terminalOutput(clock, terminal, { pid, exitCode })
  return {
    input: terminal.input,
    output: streams.output,
    errors: undefined,
    resize: (size) => terminal.resize(size),
    hangUp: () => streams.end(),
    pid,
    exitCode,
  }
}

function terminalOutput(
  clock: Clock,
  terminal: Terminal,
  { pid, exitCode }: Pick<ExecProcess, 'pid' | 'exitCode'>,
): ProcessOutput {
  const { output } = terminal
  const streams = new ProcessOutput(clock, {
    hasTerminal: true,
    mayDropLateOutput: true,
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
  void exitCode.finally(() => {
    terminal.closeChildSide()
    streams.endAfterLinger()
  })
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
