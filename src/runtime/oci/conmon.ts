/**
 * Uses conmon as the container monitor. It needs 2 MB per container, writes log lines with a
 * timestamp and a stream name, and records the exit code and out-of-memory kills in files.
 *
 * Protocol: conmon waits for a byte on `_OCI_STARTPIPE`, forks into its own session, runs
 * `<runtime> create` and writes one JSON line to `_OCI_SYNCPIPE`. The line is `{"data": pid}`, or
 * has a negative number and the runtime's error in `message`. The descriptor numbers are passed in
 * the environment. Source: conmon 2.1 `src/conmon.c`, `write_sync_fd`.
 */
import { spawn } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import { basename, dirname } from 'node:path'
import type { Readable, Writable } from 'node:stream'
import { assert } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import { maybeRunProgram } from '../../host/run-program.ts'
import { findTool } from '../../host/find-tool.ts'
import { readTextFile } from '../../base/json-file.ts'
import { journalArguments } from '../output/journal.ts'
import { withPrivateNull } from '../shared/private-null.ts'
import { readPidFile, type TaskFiles } from '../shared/task-files.ts'
import { inScope } from '../shared/task-scope.ts'
import type { Monitor, MonitorOptions } from './monitor.ts'
import { createOptions, runtimeCommand, startContainer, wrapForCreate } from './runtime.ts'
import type { OciRuntime } from './runtime.ts'

const SYNC_DESCRIPTOR = 3
const START_DESCRIPTOR = 4

/** The byte that conmon waits for. It is sent immediately, because no setup remains. */
const START_BYTE = '\0'

/** Timeout for conmon's response, which includes the time to create the container. */
const CREATE_TIMEOUT_MS = 120_000

/** Maximum size of conmon's response. */
const RESPONSE_BYTES_MAX = 64 * 1024

interface ConmonRequest {
  readonly argv: readonly string[]
  readonly environment: Readonly<Record<string, string>>
  readonly cwd: string
  readonly log: string
}

export class ConmonMonitor implements Monitor {
  readonly name = 'conmon'
  readonly #path: string

  constructor(path: string) {
    this.#path = path
  }

  async create(runtime: OciRuntime, files: TaskFiles, options: MonitorOptions): Promise<number> {
    const argv = inScope(options.scope, [
      this.#path,
      ...conmonArguments(runtime, files, options),
      ...journalArguments(this.#path, options.journal),
    ])
    const response = parseResponse(await this.#run(argv, files))
    const pid = response['data'] ?? response['pid']
    if (typeof pid === 'number' && pid > 0) return pid
    const { message } = response
    // conmon does not respond if it fails to start, so fall back to its log.
    const reason = typeof message === 'string' ? message : await readTextFile(files.monitorLog)
    throw new SwarmError(
      'RUNTIME_FAILED',
      `container ${files.id}: ${reason?.trim() || 'no response from conmon'}`,
    )
  }

  async start(runtime: OciRuntime, files: TaskFiles): Promise<number> {
    await startContainer(runtime, files.id)
    const pid = await readPidFile(files.pid)
    assert(pid !== undefined, `container ${files.id}: started without a pid file`)
    return pid
  }

  async #run(argv: readonly string[], files: TaskFiles): Promise<string> {
    const environment = {
      ...toolEnvironment(),
      // In the C locale, GLib would reject an argument that is not ASCII, such as a log tag.
      CHARSET: 'UTF-8',
      _OCI_SYNCPIPE: String(SYNC_DESCRIPTOR),
      _OCI_STARTPIPE: String(START_DESCRIPTOR),
    }
    const { directory: cwd, monitorLog: log } = files
    const request = { argv, environment, cwd, log, input: START_BYTE, timeoutMs: CREATE_TIMEOUT_MS }
    const result = await maybeRunProgram(request)
    return result === undefined ? this.#spawn(request) : firstLine(result.output)
  }

  #spawn({ argv, environment, cwd, log }: ConmonRequest): Promise<string> {
    const output = openSync(log, 'a', 0o600)
    try {
      const [file = '', ...args] = argv
      const child = spawn(file, args, {
        detached: true,
        stdio: ['ignore', output, output, 'pipe', 'pipe'],
        cwd,
        env: environment,
      })
      const failure = new Promise<never>((_, reject) => {
        child.once('error', (cause) => {
          reject(new SwarmError('RUNTIME_FAILED', `cannot run ${file}`, { cause }))
        })
      })
      child.unref()
      // Node types the extra descriptors loosely. The 'pipe' entries above make these casts safe.
      sendStartByte(child.stdio[START_DESCRIPTOR] as Writable)
      return Promise.race([readResponse(child.stdio[SYNC_DESCRIPTOR] as Readable), failure])
    } finally {
      closeSync(output)
    }
  }
}

function conmonArguments(
  runtime: OciRuntime,
  files: TaskFiles,
  { hasTerminal, keepsLog, journal, logBytesMax, input, hasSharedBinds }: MonitorOptions,
): string[] {
  // Wrap only the runtime. conmon lives as long as the container and must stay in the host's mount
  // namespace.
  const command = withPrivateNull(files.directory, runtimeCommand(runtime))
  const [path, ...runtimeArgs] = wrapForCreate(runtime, command, hasSharedBinds)
  return [
    '--api-version=1',
    `--cid=${files.id}`,
    `--cuuid=${files.id}`,
    `--name=${journal?.name ?? files.id}`,
    `--runtime=${path}`,
    ...runtimeArgs.map((arg) => `--runtime-arg=${arg}`),
    ...createOptions(runtime),
    `--bundle=${files.directory}`,
    `--container-pidfile=${files.pid}`,
    `--conmon-pidfile=${files.monitorPid}`,
    `--exit-dir=${files.exitDirectory}`,
    `--persist-dir=${files.exitDirectory}`,
    // Use a path relative to the bundle: conmon treats anything before a colon as a driver name.
    keepsLog ? `--log-path=k8s-file:${basename(files.log)}` : '--log-path=none:',
    ...(hasTerminal ? ['--terminal'] : []),
    ...(input === 'none' ? [] : ['--stdin']),
    ...(input === 'never' ? ['--leave-stdin-open'] : []),
    `--log-size-max=${logBytesMax}`,
    '--log-level=error',
    '--no-sync-log',
    ...syncOnExitArguments(files),
    '--full-attach',
  ]
}

/**
 * Returns the conmon arguments that run `sync` when the container exits. conmon does not sync the
 * exit file itself, and the daemon may be down at that point. Flushing the whole file system also
 * saves the files that a job wrote before it reported success.
 */
function syncOnExitArguments({ directory }: TaskFiles): string[] {
  const args = ['-f', dirname(directory)].map((arg) => `--exit-command-arg=${arg}`)
  return [`--exit-command=${findTool('sync') ?? '/bin/sync'}`, ...args]
}

function sendStartByte(pipe: Writable): void {
  // conmon may already have failed. Its response reports that, so errors on this pipe are ignored.
  pipe.on('error', () => {})
  pipe.end(START_BYTE)
}

async function readResponse(pipe: Readable): Promise<string> {
  let text = ''
  for await (const chunk of pipe as AsyncIterable<Buffer>) {
    text += chunk.toString('utf8')
    if (text.includes('\n') || text.length > RESPONSE_BYTES_MAX) break
  }
  return firstLine(text)
}

function firstLine(text: string): string {
  return text.split('\n')[0] ?? ''
}

function parseResponse(
  response: string,
): Readonly<Partial<Record<'data' | 'pid' | 'message', unknown>>> {
  try {
    return JSON.parse(response) as ReturnType<typeof parseResponse>
  } catch {
    // conmon died before it could respond. The caller reports that.
    return {}
  }
}
