/** Runs cases inside a guest and prints one line of JSON for each. */
import { writeSync } from 'node:fs'
import { setTimeout } from 'node:timers/promises'
import { errorText } from '../../src/base/errors.ts'
import { loadNative } from '../../src/host/addon.ts'
import type { Case } from './case.ts'

/** The longest case takes a minute, and a guest is several times slower under load. */
const CASE_TIMEOUT_MS = 360_000
const ERROR_TEXT_MAX = 3_000

export interface CaseResult {
  readonly title: string
  readonly isPassed: boolean
  readonly error?: string
  readonly notes: readonly string[]
  readonly durationMs: number
}

/** Options for {@link runCases}. */
interface RunOptions {
  /** Timeout for each case. Defaults to {@link CASE_TIMEOUT_MS}. */
  readonly timeoutMs?: number
  /** Whether to stop at the first failure, for cases that build on each other. */
  readonly failFast?: boolean
}

/** Runs the cases in sequence, then exits. */
export async function runCases(
  cases: readonly Case[],
  { timeoutMs = CASE_TIMEOUT_MS, failFast = false }: RunOptions = {},
): Promise<void> {
  const load = loadNative()
  if (load.type === 'absent') throw new Error(load.reason)
  const { native } = load
  for (const { title, run } of cases) {
    const notes: string[] = []
    const startedMs = performance.now()
    const running = run({ native, note: (text) => notes.push(text) })
    const result = await Promise.race([running, rejectAfter(timeoutMs)]).then(
      () => ({ isPassed: true }),
      (error: unknown) => ({ isPassed: false, error: formatStack(error) }),
    )
    const durationMs = Math.round(performance.now() - startedMs)
    const line: CaseResult = { title, ...result, notes, durationMs }
    writeSync(1, `${JSON.stringify(line)}\n`)
    if (failFast && !line.isPassed) break
  }
  // Exit explicitly, because a failed case may have left something running.
  process.exit()
}

/** Rejects after the timeout. */
export async function rejectAfter(timeoutMs: number): Promise<never> {
  await setTimeout(timeoutMs, undefined, { ref: false })
  throw new Error(`timed out after ${timeoutMs} ms`)
}

function formatStack(error: unknown): string {
  const text = error instanceof Error ? (error.stack ?? error.message) : errorText(error)
  return text.slice(0, ERROR_TEXT_MAX)
}
