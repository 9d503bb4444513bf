/**
 * `npm run coverage`: measures which lines of `src/` the tests run. V8 records this in every Node
 * process that the tests start, including daemons and the CLI, and c8 merges the records.
 */
import { spawnSync } from 'node:child_process'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { HELP, exitWithError, parseCommandLine } from './usage.ts'

const ROOT = join(import.meta.dirname, '..')
const REPORTS = join(ROOT, 'coverage')
const RECORDS = join(REPORTS, 'records')

const DEFAULT_SCRIPTS = ['test:unit', 'test:cluster']

/** Test code, and the browser code, which does not run in Node. */
const EXCLUDED = ['**/*.test.ts', '**/testing/**', 'src/features/dashboard/web/**']

const USAGE = `Usage: npm run coverage [-- SCRIPT...]

Run the given npm scripts (default: ${DEFAULT_SCRIPTS.join(' ')}) and print the line coverage of each
folder. The full report is written to coverage/index.html and coverage/lcov.info.

  -h, --help  Show this help
`

interface Lines {
  readonly covered: number
  readonly total: number
}

/** Returns a Markdown table with a row for each folder of `src/` and each feature. */
export function folderTable(files: ReadonlyMap<string, Lines>): string {
  const folders = Map.groupBy(
    files,
    ([path]) => /^src\/(?:(?:features\/)?[^/]+\/)?/.exec(path)?.[0] ?? path,
  )
  const row = (name: string, members: readonly (readonly [string, Lines])[]): string => {
    const total = members.reduce((sum, [, lines]) => sum + lines.total, 0)
    const covered = members.reduce((sum, [, lines]) => sum + lines.covered, 0)
    const share = total === 0 ? '' : `${((100 * covered) / total).toFixed(1)}%`
    return `| ${name.padEnd(30)} | ${String(total).padStart(7)} | ${share.padStart(7)} |\n`
  }
  return [
    `| ${'Folder'.padEnd(30)} |   Lines | Covered |\n|${'-'.repeat(32)}|--------:|--------:|\n`,
    ...[...folders].toSorted(([a], [b]) => (a < b ? -1 : 1)).map((folder) => row(...folder)),
    row('Total', [...files]),
  ].join('')
}

/** Returns whether the script passed. */
function record(script: string): boolean {
  // V8 does not count the blocks of a function that it loads from the compile cache.
  const env = { ...process.env, NODE_V8_COVERAGE: RECORDS, NODE_DISABLE_COMPILE_CACHE: '1' }
  return spawnSync('npm', ['run', '-s', script], { cwd: ROOT, env, stdio: 'inherit' }).status === 0
}

function writeReports(): ReadonlyMap<string, Lines> {
  const args = [
    ...['report', '--temp-directory', RECORDS, '--reports-dir', REPORTS, '--merge-async'],
    ...['--all', '--src=src', '--include=src/**', '--extension=.ts'],
    ...EXCLUDED.map((pattern) => `--exclude=${pattern}`),
    ...['html', 'lcovonly', 'json-summary'].map((name) => `--reporter=${name}`),
  ]
  const { status, error } = spawnSync('c8', args, { cwd: ROOT, stdio: 'inherit' })
  if (status !== 0) exitWithError(`c8 could not write the report: ${error?.message ?? 'see above'}`)
  const summary = readFileSync(join(REPORTS, 'coverage-summary.json'), 'utf8')
  const files = Object.entries(JSON.parse(summary) as Record<string, { readonly lines: Lines }>)
  return new Map(
    files.flatMap(([path, { lines }]) => (path === 'total' ? [] : [[relative(ROOT, path), lines]])),
  )
}

function main(): void {
  const { positionals } = parseCommandLine(USAGE, {
    options: { help: HELP },
    allowPositionals: true,
  })
  rmSync(REPORTS, { recursive: true, force: true })
  const scripts = positionals.length > 0 ? positionals : DEFAULT_SCRIPTS
  const failed = scripts.filter((script) => !record(script))
  const table = folderTable(writeReports())
  rmSync(RECORDS, { recursive: true, force: true })
  writeFileSync(join(REPORTS, 'summary.md'), table)
  process.stdout.write(`\n${table}`)
  if (failed.length > 0) exitWithError(`the report is incomplete: ${failed.join(' and ')} failed`)
}

if (import.meta.main) main()
