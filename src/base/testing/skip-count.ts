/**
 * Prints a summary of the skipped tests after a run, grouped by missing prerequisite. Test files
 * run in separate processes, so each appends its skips to a shared file, which ava's main process
 * reads when it exits.
 */
import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const SKIPS_FILE_VARIABLE = 'SKEIN_TEST_SKIPS'

/** Returns the environment variables for ava's configuration, and prints the summary on exit. */
export function countSkips(): Readonly<Record<string, string>> {
  const folder = mkdtempSync(join(tmpdir(), 'skein-skips-'))
  const path = join(folder, 'skips')
  process.once('exit', () => {
    if (existsSync(path)) process.stdout.write(formatSummary(readFileSync(path, 'utf8')))
    rmSync(folder, { recursive: true })
  })
  return { [SKIPS_FILE_VARIABLE]: path }
}

/** Records a skipped test. The reason must be a single line. */
export function recordSkip(need: string, reason: string): void {
  const path = process.env[SKIPS_FILE_VARIABLE]
  if (path !== undefined) appendFileSync(path, `${need}: ${reason}\n`)
}

/** Formats one line per prerequisite with its first reason, most frequent first. */
function formatSummary(records: string): string {
  const skips = records.trim().split('\n')
  const groups = [...Map.groupBy(skips, (record) => record.slice(0, record.indexOf(':'))).values()]
  const lines = groups
    .toSorted((a, b) => b.length - a.length)
    .map((group) => `  ${String(group.length).padStart(4)} need ${group[0]}\n`)
  return `\n  ${skips.length} skipped, because prerequisites are missing:\n${lines.join('')}\n`
}
