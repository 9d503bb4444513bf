/**
 * Runs a host tool (`ip`, `nft`, `crun` …) to its end and gives what it said. Arguments are never
 * interpreted by a shell. Output is bounded: a tool that floods is cut, not trusted.
 */
import { spawn } from 'node:child_process'
import type { SpawnOptions } from 'node:child_process'
import { SwarmError } from '../base/errors.ts'
import { maybeRunProgram } from './run-program.ts'

/**
 * Longest run of a host tool, milliseconds; then SIGKILL. Everything we call answers in well under
 * 1 s.
 */
const COMMAND_TIMEOUT_MS = 20_000

/** Most bytes kept of each output stream; the rest is dropped (`native/run.c` has it, too). */
export const COMMAND_OUTPUT_BYTES_MAX = 256 * 1024

/** Where tools are looked for when our own environment names no PATH. */
export const TOOL_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

/** What a tool said and how it ended. */
export interface CommandResult {
  /** Undefined: ended by a signal. */
  readonly code: number | undefined
  readonly stdout: string
  readonly stderr: string
}

/** How to run a tool. */
interface CommandOptions {
  readonly input?: string
  readonly cwd?: string | undefined
  readonly timeoutMs?: number
  readonly signal?: AbortSignal | undefined
  /** Open files that the tool inherits, as descriptors 3 and up. */
  readonly descriptors?: readonly number[]
}

/**
 * The environment that tools get: a path and nothing of ours. mount(8) is kept to mount(2), which
 * takes a page of options: from util-linux 2.39 on it would use the kernel's newer interface, which
 * takes 256 bytes, too few for the layers of some images.
 */
export function toolEnvironment(): Record<string, string> {
  return { PATH: TOOL_PATH, LC_ALL: 'C', LIBMOUNT_FORCE_MOUNT2: 'always' }
}

/**
 * Runs `argv` and resolves however it ends. @throws UNAVAILABLE when it cannot be started, ABORTED
 */
export async function runCommand(
  argv: readonly string[],
  options: CommandOptions = {},
): Promise<CommandResult> {
  const { input, cwd, signal, timeoutMs = COMMAND_TIMEOUT_MS } = options
  const environment = toolEnvironment()
  const request = { argv, environment, input, cwd, timeoutMs }
  const isPlain = signal === undefined && options.descriptors === undefined
  const result = isPlain ? await maybeRunProgram(request) : undefined
  if (result === undefined) return spawnCommand(argv, options)
  return { code: result.code, stdout: result.output, stderr: result.errors }
}

/** Can be withdrawn by a signal, passes descriptors on, and needs no addon. */
function spawnCommand(argv: readonly string[], options: CommandOptions): Promise<CommandResult> {
  const [file = '', ...args] = argv
  const { descriptors = [] } = options
  const spawnOptions: SpawnOptions = {
    stdio: [options.input === undefined ? 'ignore' : 'pipe', 'pipe', 'pipe', ...descriptors],
    env: toolEnvironment(),
    timeout: options.timeoutMs ?? COMMAND_TIMEOUT_MS,
    killSignal: 'SIGKILL',
    cwd: options.cwd,
    signal: options.signal,
  }
  return new Promise((resolve, reject) => {
    const child = spawn(file, args, spawnOptions)
    const stdout = collect(child.stdout)
    const stderr = collect(child.stderr)
    child.once('error', (cause) => {
      const code = options.signal?.aborted === true ? 'ABORTED' : 'UNAVAILABLE'
      reject(new SwarmError(code, `${file}: cannot run it`, { cause }))
    })
    child.once('close', (code) => {
      resolve({ code: code ?? undefined, stdout: stdout(), stderr: stderr() })
    })
    // A tool that ends without reading its input is judged by its exit code, not by the broken
    // pipe.
    child.stdin?.on('error', () => {})
    child.stdin?.end(options.input)
  })
}

/**
 * Runs `argv`, which must succeed; gives its standard output. @throws RUNTIME_FAILED with its words
 */
export async function runTool(
  argv: readonly string[],
  options: CommandOptions = {},
): Promise<string> {
  const result = await runCommand(argv, options)
  if (result.code === 0) return result.stdout
  const words = (result.stderr.trim() || result.stdout.trim()).slice(0, 2000)
  const how = result.code === undefined ? 'was killed' : `exit code ${result.code}`
  throw new SwarmError('RUNTIME_FAILED', `${argv[0]}: ${words === '' ? how : words}`)
}

function collect(stream: NodeJS.ReadableStream | null): () => string {
  const chunks: Buffer[] = []
  let size = 0
  stream?.on('data', (chunk: Buffer) => {
    if (size < COMMAND_OUTPUT_BYTES_MAX) chunks.push(chunk)
    size += chunk.length
  })
  return () => Buffer.concat(chunks).subarray(0, COMMAND_OUTPUT_BYTES_MAX).toString('utf8')
}
