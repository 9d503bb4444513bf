/**
 * Runs a command of this host that brings a program into a container, `crun exec` or `nsenter`,
 * with pipes or a terminal as its streams. The command has the program's exit code.
 */
import { spawn } from 'node:child_process'
import type { ChildProcess } from 'node:child_process'
import { Socket } from 'node:net'
import { PassThrough, Readable, Writable, pipeline } from 'node:stream'
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ExtraProgram, ExtraProgramRequest, TerminalSize } from './process-session.ts'
import { findTool } from '../../host/find-tool.ts'
import { hasErrno } from '../../base/json-file.ts'
import { identifyProcess } from '../../host/process-identity.ts'
import { ProgramOutput } from './process-output.ts'
import { Terminal, resizeTerminalOf } from './terminal.ts'

/** Exit codes of shells: 128 and the signal. */
const SIGNALLED = 128
/** Signals by name, as Node tells them. */
const { signals } = process.getBuiltinModule('node:os').constants

/** How long the program may take to be there, for its terminal's size; milliseconds. */
const BEGIN_MS = 5_000
const POLL_MS = 25

/** What to start. */
interface ProgramCommand extends Pick<ExtraProgramRequest, 'streams' | 'terminal'> {
  readonly argv: readonly string[]
  readonly env: Readonly<Record<string, string>>
  /** Of the program, as long as it is not known undefined. Absent: the command becomes it. */
  readonly pid?: () => number | undefined
}

/** Resolves when the command runs. @throws UNAVAILABLE it cannot, or there are no terminals */
export async function startProgram(clock: Clock, command: ProgramCommand): Promise<ExtraProgram> {
  return command.terminal === undefined
    ? await withPipes(command)
    : await withTerminal(clock, command, command.terminal)
}

async function withPipes(command: ProgramCommand): Promise<ExtraProgram> {
  const { argv, env, streams } = command
  const [file = '', ...words] = argv
  const stdio = streams === 'none' ? 'ignore' : 'pipe'
  const child = spawn(file, words, {
    // A session of its own: no signal to the daemon reaches it.
    detached: true,
    stdio: [streams === 'all' ? 'pipe' : 'ignore', stdio, stdio],
    env: { ...env },
  })
  const exitCode = exitCodeOf(child)
  await untilStarted(child)
  if (streams === 'none') child.unref()
  const { stdin, stdout, stderr } = child
  // It may end without reading all of it.
  stdin?.on('error', () => {})
  const [output, errors] = [retained(stdout), retained(stderr)]
  return {
    input: stdin ?? nowhere(),
    output,
    errors,
    resize: () => {},
    hangUp: () => {
      child.unref()
      stdin?.end()
      output.resume()
      errors.resume()
      for (const stream of [stdout, stderr]) {
        // What nobody reads does not keep the daemon.
        if (stream instanceof Socket) stream.unref()
      }
    },
    pid: command.pid ?? (() => child.pid),
    exitCode,
  }
}

/** Node discards the output of a child that exits before anything reads it. */
function retained(stream: Readable | null): Readable {
  if (stream === null) return Readable.from([])
  const copy = new PassThrough()
  // The reader of the copy gets the error.
  pipeline(stream, copy, () => {})
  return copy
}

async function withTerminal(
  clock: Clock,
  { argv, env, ...command }: ProgramCommand,
  size: TerminalSize,
): Promise<ExtraProgram> {
  const terminal = Terminal.open(size)
  const { descriptor, input, output } = terminal
  // setsid makes it the terminal of the command's session, or nobody would get its signals.
  // It is looked up here, because `spawn` would search the host with the container's PATH.
  const child = spawn(findTool('setsid') ?? '/usr/bin/setsid', ['-c', ...argv], {
    stdio: [descriptor, descriptor, descriptor],
    env: { ...env },
  })
  const { pid = () => child.pid } = command
  const exitCode = exitCodeOf(child)
  try {
    await untilStarted(child)
  } catch (error) {
    output.destroy()
    throw error
  } finally {
    terminal.handOver()
  }
  let wanted = size
  const resizeInside = async (): Promise<void> => {
    const end = clock.monotonicMs() + BEGIN_MS
    while (pid() === undefined && clock.monotonicMs() < end) await delay(clock, POLL_MS)
    const found = pid()
    if (found !== undefined) resizeTerminalOf(found, wanted)
  }
  const streams = outputOf(clock, terminal, pid)
  return {
    input,
    output: streams.output,
    errors: undefined,
    resize: (next) => {
      wanted = next
      terminal.resize(next)
      void resizeInside()
    },
    hangUp: () => streams.end(),
    pid,
    exitCode,
  }
}

function outputOf(clock: Clock, terminal: Terminal, pid: () => number | undefined): ProgramOutput {
  const { output } = terminal
  const streams = new ProgramOutput(clock, {
    hasTerminal: true,
    setPaused: (isPaused) => void (isPaused ? output.pause() : output.resume()),
    hasExited: () => {
      const found = pid()
      return found !== undefined && identifyProcess(found) === undefined
    },
    close: () => void output.destroy(),
  })
  output.on('data', (chunk: Uint8Array) => streams.write('stdout', chunk))
  output.once('end', () => {
    streams.write('stdout', Buffer.concat([...terminal.readRest()]))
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
    started.reject(new SwarmError('UNAVAILABLE', `${child.spawnfile}: cannot run it`, { cause }))
  })
  await started.promise
}

function exitCodeOf(child: ChildProcess): Promise<number> {
  return new Promise((resolve) => {
    child.once('exit', (code, signal) => {
      resolve(code ?? SIGNALLED + (signal === null ? 0 : signals[signal]))
    })
  })
}

function nowhere(): Writable {
  return new Writable({ write: (_chunk, _encoding, done) => done() })
}
