/** Finds and runs the docker CLI on the user's computer. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import type { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import * as z from 'zod'
import { errorText, hasErrno, ignoreErrno } from '../../../../base/errors.ts'
import { CommandError, type CommandContext } from '../../../../cli/parser/command.ts'
import { normalisePlatform, parsePlatform, type Platform } from '../../../../image/oci/platform.ts'

/** Docker Desktop may first have to wake its virtual machine. */
const PROBE_TIMEOUT_MS = 30_000
/** How much of a command's error output is kept, in characters. Older output is dropped. */
const ERRORS_LENGTH_MAX = 4096

type Environment = CommandContext['environment']

interface RunOptions {
  readonly signal?: AbortSignal
  readonly input?: Iterable<Uint8Array> | AsyncIterable<Uint8Array>
  readonly variables?: Environment
  /** Receives the error output, which is then left out of the error message. */
  readonly onProgress?: (text: string) => void
}

export class DockerCli {
  readonly #environment: Environment

  constructor(environment: Environment) {
    this.#environment = environment
  }

  /** Resolves to the standard output. @throws CommandError */
  run(args: readonly string[], options: RunOptions = {}): Promise<string> {
    return this.read(args, text, options)
  }

  /** Passes the standard output to `consume`, and waits for the exit. @throws CommandError */
  async read<T>(
    args: readonly string[],
    consume: (output: Readable) => Promise<T>,
    { signal, input = [], variables, onProgress }: RunOptions,
  ): Promise<T> {
    signal?.throwIfAborted()
    const env = { ...this.#environment, ...variables }
    const child = spawn(env['SKEIN_DOCKER'] || 'docker', args, { env })
    await once(child, 'spawn')
    let errors = ''
    const keep = (more: string): void => void (errors = (errors + more).slice(-ERRORS_LENGTH_MAX))
    child.stderr.setEncoding('utf8').on('data', onProgress ?? keep)
    const stop = (): void => void child.kill('SIGINT')
    signal?.addEventListener('abort', stop)
    const closed = once(child, 'close')
    // A command that stops reading its input explains why through its exit code.
    const fed = pipeline(input, child.stdin).catch(
      ignoreErrno('EPIPE', 'ECONNRESET', 'ERR_STREAM_PREMATURE_CLOSE'),
    )
    try {
      const [result] = await Promise.all([consume(child.stdout), fed, closed])
      signal?.throwIfAborted()
      if (child.exitCode === 0) return result
      const reason = errors.trim() || `exit status ${child.exitCode ?? child.signalCode}`
      throw new CommandError(`docker ${args[0]}: ${reason}`)
    } finally {
      signal?.removeEventListener('abort', stop)
      stop()
      await closed
    }
  }
}

/** A running Docker with BuildKit. */
export interface Docker {
  readonly cli: DockerCli
  readonly version: string
  /** The docker context. Its engine's own builder has the same name. */
  readonly context: string
  readonly platform: Platform
  /** The platforms whose programs it can run, natively or with an emulator. */
  readonly runnable: readonly Platform[]
}

const versionSchema = z.object({
  Client: z.object({ Context: z.string() }),
  Server: z.object({
    Version: z.string(),
    Os: z.literal('linux'),
    Arch: z.string(),
    Components: z.array(z.object({ Name: z.string() })),
  }),
})

/** Returns the Docker that the docker CLI points to, or the reason why it cannot build. */
export async function findDocker(environment: Environment): Promise<Docker | string> {
  const signal = AbortSignal.timeout(PROBE_TIMEOUT_MS)
  try {
    return await probe(new DockerCli(environment), signal)
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return 'Docker is not installed on this computer'
    if (signal.aborted) return `Docker did not answer within ${PROBE_TIMEOUT_MS / 1000} s`
    return `Docker is not available (${errorText(error).split('\n')[0]})`
  }
}

async function probe(cli: DockerCli, signal: AbortSignal): Promise<Docker | string> {
  const answer = await cli.run(['version', '--format', '{{json .}}'], { signal })
  const { data } = versionSchema.safeParse(JSON.parse(answer))
  const components = data?.Server.Components.map(({ Name }) => Name) ?? []
  if (components.includes('skein')) {
    return 'the docker command points to a Skein node (see DOCKER_HOST and "docker context ls")'
  }
  if (data === undefined || !components.includes('Engine')) {
    return 'the docker command points to an engine without BuildKit for Linux, such as Podman'
  }
  const { Client: client, Server: server } = data
  try {
    await cli.run(['buildx', 'version'], { signal })
  } catch (error) {
    if (!(error instanceof CommandError)) throw error
    return "Docker's buildx plugin is not installed"
  }
  const builder = await cli.run(['buildx', 'inspect', client.Context], { signal })
  const listed = /^Platforms:.*/m.exec(builder)?.[0].match(/linux\/[\w/]+/g) ?? []
  const platform = normalisePlatform({ os: server.Os, architecture: server.Arch })
  const runnable = [platform, ...listed.map(parsePlatform)]
  return { cli, version: server.Version, context: client.Context, platform, runnable }
}
