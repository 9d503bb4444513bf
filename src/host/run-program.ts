/**
 * Runs a program through the addon (`native/run.c`) instead of `child_process`, which copies this
 * process's page tables on every spawn. With 100 MB of memory that blocks JavaScript for 15 ms, and
 * starting a container runs five programs. Without the addon, callers fall back to `spawn`.
 */
import { SwarmError } from '../base/errors.ts'
import { optionalAddon } from './addon.ts'

interface ProgramRequest {
  readonly argv: readonly string[]
  readonly environment: Readonly<Record<string, string>>
  readonly cwd?: string | undefined
  readonly input?: string | undefined
  /** The program is killed after this long. */
  readonly timeoutMs: number
  /**
   * If set, the program is detached: it gets its own session and writes to this file. It reads
   * `input` from descriptor 4 and replies with one line on descriptor 3, which becomes its
   * `output`.
   */
  readonly log?: string | undefined
}

interface ProgramResult {
  /** The exit code, or undefined if a signal killed the program. */
  readonly code: number | undefined
  readonly output: string
  readonly errors: string
}

interface Runner {
  /** Rejects with an error that has an `errno` if the program cannot be started. */
  run(
    args: Uint8Array,
    environment: Uint8Array,
    cwd: string | null,
    input: Uint8Array | null,
    log: string | null,
    timeoutMs: number,
  ): Promise<readonly [code: number, output: Buffer, errors: Buffer]>
}

/**
 * Runs a program through the addon, or returns undefined if the addon is missing.
 * @throws UNAVAILABLE if the program cannot be started
 */
export function maybeRunProgram(request: ProgramRequest): Promise<ProgramResult> | undefined {
  const runner = optionalAddon<Runner>()
  return runner === undefined ? undefined : runProgram(runner, request)
}

async function runProgram(runner: Runner, request: ProgramRequest): Promise<ProgramResult> {
  const { argv, environment, cwd = null, input, log = null, timeoutMs } = request
  const variables = Object.entries(environment).map((entry) => entry.join('='))
  const bytes = input === undefined ? null : new TextEncoder().encode(input)
  try {
    const [code, output, errors] = await runner.run(
      nulTerminated(argv),
      nulTerminated(variables),
      cwd,
      bytes,
      log,
      timeoutMs,
    )
    return {
      code: code < 0 ? undefined : code,
      output: output.toString(),
      errors: errors.toString(),
    }
  } catch (cause) {
    throw new SwarmError('UNAVAILABLE', `${argv[0]} could not be started`, { cause })
  }
}

/** @throws TypeError if a string contains a NUL byte */
function nulTerminated(strings: readonly string[]): Uint8Array {
  if (strings.some((text) => text.includes('\0')))
    throw new TypeError('an argument contains a NUL byte')
  return new TextEncoder().encode(strings.map((text) => `${text}\0`).join(''))
}
