/**
 * Runs a program by the addon (`native/run.c`) instead of Node's `child_process`, which copies the
 * page tables of this process each time: with 100 MB of memory that stops all of JavaScript for
 * 15 ms, and a container's start takes five programs. Without the addon callers take `spawn`.
 */
import { ADDON_PATH, loadAddon } from './program-files.ts'
import { SwarmError } from '../base/errors.ts'

/** What to run, and how. */
interface ProgramRequest {
  readonly argv: readonly string[]
  readonly environment: Readonly<Record<string, string>>
  readonly cwd?: string | undefined
  readonly input?: string | undefined
  /** Then SIGKILL. */
  readonly timeoutMs: number
  /**
   * Of a program that stays behind: it gets a session of its own and writes there, reads `input` on
   * descriptor 4, and answers on descriptor 3 with a line, which is its `output`.
   */
  readonly log?: string | undefined
}

/** How a program ended and what it said. */
interface ProgramResult {
  /** Undefined: ended by a signal. */
  readonly code: number | undefined
  readonly output: string
  readonly errors: string
}

interface Runner {
  /** Rejects with an error that has the `errno` for which the program could not be started. */
  run(
    words: Uint8Array,
    environment: Uint8Array,
    cwd: string | null,
    input: Uint8Array | null,
    log: string | null,
    timeoutMs: number,
  ): Promise<readonly [code: number, output: Buffer, errors: Buffer]>
}

/** Undefined where there is no addon. @throws UNAVAILABLE when the program cannot be started */
export function maybeRunProgram(request: ProgramRequest): Promise<ProgramResult> | undefined {
  const runner = maybeRunner()
  return runner === undefined ? undefined : runProgram(runner, request)
}

async function runProgram(runner: Runner, request: ProgramRequest): Promise<ProgramResult> {
  const { argv, environment, cwd = null, input, log = null, timeoutMs } = request
  const variables = Object.entries(environment).map((entry) => entry.join('='))
  const bytes = input === undefined ? null : new TextEncoder().encode(input)
  try {
    const [code, output, errors] = await runner.run(
      zeroEnded(argv),
      zeroEnded(variables),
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
    throw new SwarmError('UNAVAILABLE', `${argv[0]}: cannot run it`, { cause })
  }
}

/** @throws TypeError for text that no program can be given */
function zeroEnded(texts: readonly string[]): Uint8Array {
  if (texts.some((text) => text.includes('\0'))) throw new TypeError('a zero byte in an argument')
  return new TextEncoder().encode(texts.map((text) => `${text}\0`).join(''))
}

/** A missing addon is looked for again each time, which costs far less than a program. */
function maybeRunner(): Runner | undefined {
  try {
    return loadAddon(ADDON_PATH) as Runner
  } catch {
    return undefined
  }
}
