/** The lines of a test run's output that its summary repeats. */
import { stripVTControlCharacters } from 'node:util'

/** The mark that ava prints before a failed case or a file that exited early. */
const FAILURE = /^[✘✖×] /

/** Prefix of the output line for a file that failed at first but passed when retried alone. */
export const FLAKY_PREFIX = 'flaky:'

/** Returns the lines of ava's output that report a failure. */
export function findFailures(output: string): readonly string[] {
  const lines = stripVTControlCharacters(output).split('\n')
  return lines.map((line) => line.trim()).filter((line) => FAILURE.test(line))
}
