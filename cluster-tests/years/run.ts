/** `npm run years` compresses five years at an unattended site. See docs/internals/testing.md. */
import { spawnSync } from 'node:child_process'
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { TEST_SEED } from '../../src/base/testing/seed.ts'
import { missingPostgres } from '../harness/postgres.ts'
import { requireSandbox, runInSandbox } from '../harness/sandbox.ts'
import { testBuild } from '../harness/test-builds.ts'
import { canLimitMemory } from './box.ts'
import { buildClockLibrary } from './clock.ts'
import { readJournal } from './journal.ts'
import { plot } from './plot.ts'
import type { YearsOptions } from './sandboxed.ts'

const ROUNDS = 260
const USAGE = `usage: npm run years -- [--rounds N] [--minutes N] [--directory PATH]

Give a site of two machines an update and a power cut in each round, and fail if it does not recover.
  --rounds N        Number of rounds, including those of earlier runs (default: ${ROUNDS})
  --minutes N       Stop after the round during which this time runs out
  --directory PATH  Keep the disks, logs and plot here, and resume the run that it has
`
const { values } = parseCommandLine(USAGE, {
  options: {
    rounds: { type: 'string' },
    minutes: { type: 'string' },
    directory: { type: 'string' },
    help: HELP,
  },
})
const rounds = numberOption('rounds') ?? ROUNDS
const minutes = numberOption('minutes') ?? Number.MAX_SAFE_INTEGER

requireSandbox('years')
if (missingPostgres !== undefined) fail(`requires PostgreSQL: ${missingPostgres.reason}`)
for (const name of ['restic', 'keepalived', 'busybox', 'curl', 'cc']) {
  const isMissing = spawnSync(name, ['--help']).error !== undefined
  if (isMissing) fail(`requires ${name}; \`sh scripts/prepare.sh --integration\` installs it`)
}
if (!canLimitMemory) say('the machines have no memory limit, because that needs cgroup v1')

const directory = resolve(values.directory ?? mkdtempSync(join(tmpdir(), 'skein-years-')))
mkdirSync(directory, { recursive: true })
if (readJournal(directory) === undefined && readdirSync(directory).length > 0)
  fail(`${directory} is not empty, and has no run to resume`)
say(`to resume this run: npm run years -- --directory ${directory}`)

// `clock.c` recognises the program by this name.
const program = join(directory, 'skein')
copyFileSync(process.env['SKEIN_TEST_PROGRAM'] ?? (await testBuild('current')).path, program)
buildClockLibrary(directory)

const interruption = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => interruption.abort())
const options: YearsOptions = { directory, seed: TEST_SEED, rounds, minutes }
const hasPassed = await runInSandbox(join(import.meta.dirname, 'sandboxed.ts'), options, {
  env: { SKEIN_TEST_PROGRAM: program },
  signal: interruption.signal,
})

const { rounds: done = [], failures = [] } = readJournal(directory) ?? {}
if (done.length > 0) writeFileSync(join(directory, 'years.svg'), plot(done))
say(`${done.length} of ${rounds} rounds are done; the logs and the plot are in ${directory}`)
for (const failure of failures) say(`failed: ${failure}`)
process.exitCode = hasPassed && failures.length === 0 ? 0 : 1

function numberOption(name: 'rounds' | 'minutes'): number | undefined {
  const text = values[name]
  if (text === undefined) return undefined
  if (/^[1-9]\d{0,8}$/.test(text)) return Number(text)
  return exitWithUsage(USAGE, `--${name} must be a number from 1 up, got "${text}"`)
}

function say(text: string): void {
  process.stdout.write(`years: ${text}\n`)
}

function fail(reason: string): never {
  process.stderr.write(`years: ${reason}\n`)
  process.exit(1)
}
