/**
 * Runs a host tool (`ip`, `nft`, `crun` …) to completion and returns its output. Arguments never
 * pass through a shell.
 */
import { spawn, type SpawnOptions } from 'node:child_process'
import { SwarmError } from '../base/errors.ts'
import { maybeRunProgram } from './run-program.ts'
import { toolPath } from './search-path.ts'

/** A tool is killed after this long. Every tool that we call normally takes well under 1 s. */
const COMMAND_TIMEOUT_MS = 20_000

/** Maximum number of bytes kept per output stream. `native/run.c` has the same limit. */
export const COMMAND_OUTPUT_BYTES_MAX = 16 * 1024 * 1024

export interface CommandResult {
  /** The exit code, or undefined if a signal killed the tool. */
  readonly code: number | undefined
  readonly stdout: string
  readonly stderr: string
}

interface CommandOptions {
  readonly input?: string
  readonly cwd?: string | undefined
  readonly timeoutMs?: number
  readonly signal?: AbortSignal | undefined
  /** Open files that the tool inherits, as descriptors 3 and up. */
  readonly descriptors?: readonly number[]
}

/**
 * Returns a minimal environment for tools, with none of the daemon's variables. It forces mount(8)
 * to use mount(2), which accepts a page of options. From util-linux 2.39 on, mount(8) would
 * otherwise use the newer kernel API, whose limit of 256 bytes is too small for the layers of some
 * images.
 */
export function toolEnvironment(): Record<string, string> {
  return { PATH: toolPath(), LC_ALL: 'C', LIBMOUNT_FORCE_MOUNT2: 'always' }
}

/**
 * Runs `argv` and resolves to its result, even if the exit code is not 0.
 * @throws UNAVAILABLE if it cannot be started; RUNTIME_FAILED if its output was cut off; ABORTED
 */
export async function runCommand(
  argv: readonly string[],
  options: CommandOptions = {},
): Promise<CommandResult> {
  const { input, cwd, signal, timeoutMs = COMMAND_TIMEOUT_MS } = options
  const environment = toolEnvironment()
  const request = { argv, environment, input, cwd, timeoutMs }
  const canUseAddon = signal === undefined && options.descriptors === undefined
  const native = canUseAddon ? await maybeRunProgram(request) : undefined
  const result =
    native === undefined
      ? await spawnCommand(argv, options)
      : { code: native.code, stdout: native.output, stderr: native.errors }
  if (Buffer.byteLength(result.stdout) < COMMAND_OUTPUT_BYTES_MAX) return result
  const limit = `${COMMAND_OUTPUT_BYTES_MAX / 2 ** 20} MiB`
  throw new SwarmError('RUNTIME_FAILED', `${argv[0]} printed more than the limit of ${limit}`)
}

/**
 * Like {@link runCommand}, for callers that would mistake a killed tool's silence for an answer.
 * @throws RUNTIME_FAILED also if the tool was killed, for example by the timeout
 */
export async function runToExit(
  argv: readonly string[],
  options: CommandOptions = {},
): Promise<CommandResult> {
  const result = await runCommand(argv, options)
  if (result.code !== undefined) return result
  throw new SwarmError('RUNTIME_FAILED', `${argv[0]}: was killed`)
}

/**
 * Runs `argv` with `child_process`, which supports abort signals and descriptors and works without
 * the addon.
 */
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
      reject(new SwarmError(code, `${file} could not be started`, { cause }))
    })
    child.once('close', (code) => {
      resolve({ code: code ?? undefined, stdout: stdout(), stderr: stderr() })
    })
    // Ignore the broken pipe if a tool exits without reading its input. Only its exit code matters.
    child.stdin?.on('error', () => {})
    child.stdin?.end(options.input)
  })
}

/**
 * Runs `argv` and returns its standard output.
 * @throws RUNTIME_FAILED with the tool's error output if it fails
 */
export async function runTool(
  argv: readonly string[],
  options: CommandOptions = {},
): Promise<string> {
  const result = await runCommand(argv, options)
  if (result.code === 0) return result.stdout
  const output = (result.stderr.trim() || result.stdout.trim()).slice(0, 2000)
  const status = result.code === undefined ? 'was killed' : `exit code ${result.code}`
  throw new SwarmError('RUNTIME_FAILED', `${argv[0]}: ${output === '' ? status : output}`)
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
