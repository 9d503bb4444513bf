/** The lines of a test run's output that its summary repeats. */
import { stripVTControlCharacters } from 'node:util'

/** The mark that ava prints before a failed case or a file that exited early. */
const FAILURE = /^[✘✖×] /

/** A line of the list of missing prerequisites that ends a run of ava. */
const SKIP_COUNT = /^ +(\d+) need ([^:]+):/

/** Prefix of the output line for a file that failed at first but passed when retried alone. */
export const FLAKY_PREFIX = 'flaky:'

/** Returns the lines of ava's output that report a failure. */
export function findFailures(output: string): readonly string[] {
  const lines = stripVTControlCharacters(output).split('\n')
  return lines.map((line) => line.trim()).filter((line) => FAILURE.test(line))
}

/** Adds up the skipped tests that the runs of ava have counted, with one line per prerequisite. */
export function summariseSkips(lines: readonly string[]): readonly string[] {
  const counts = new Map<string, number>()
  for (const line of lines) {
    const [, count, need] = SKIP_COUNT.exec(line) ?? []
    if (need !== undefined) counts.set(need, (counts.get(need) ?? 0) + Number(count))
  }
  return [...counts].map(([need, count]) => `skipped: ${count} for lack of ${need}`)
}
