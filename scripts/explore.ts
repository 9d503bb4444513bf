/**
 * `npm run explore`: searches for bugs by running randomised tests with seeds that `npm test` does
 * not use.
 */
import { spawnSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { globSync, readFileSync } from 'node:fs'
import { HELP, exitWithUsage, parseCommandLine } from './usage.ts'

const MINUTES = 10
const USAGE = `Usage: npm run explore [-- --minutes N] [FILE...]

Run the randomised unit tests, or the given files, repeatedly with a new seed each time. Stop at
the first failure and print the command that reproduces it.

  --minutes N  Do not start another round after N minutes (default: ${MINUTES})
  -h, --help   Show this help
`

function randomisedTestFiles(): string[] {
  const isRandomised = (path: string): boolean =>
    /fast-check|TEST_SEED/.test(readFileSync(path, 'utf8'))
  return globSync('src/**/*.test.ts').filter(isRandomised).toSorted()
}

const { values, positionals } = parseCommandLine(USAGE, {
  options: { minutes: { type: 'string', default: String(MINUTES) }, help: HELP },
  allowPositionals: true,
})
if (!/^\d{1,6}$/.test(values.minutes)) exitWithUsage(USAGE, '--minutes must be a whole number')

const files = positionals.length > 0 ? positionals : randomisedTestFiles()
const endMs = performance.now() + Number(values.minutes) * 60_000
do {
  const seed = randomInt(2 ** 31)
  const env = { ...process.env, SKEIN_TEST_SEED: String(seed) }
  const run = spawnSync('npx', ['ava', ...files], { env, encoding: 'utf8', maxBuffer: Infinity })
  if (run.error !== undefined) throw run.error
  if (run.status !== 0) {
    const command = `SKEIN_TEST_SEED=${seed} npx ava ${files.join(' ')}`
    process.stdout.write(
      `${run.stdout}${run.stderr}\nseed ${seed} failed. To reproduce it, run:\n${command}\n`,
    )
    process.exit(1)
  }
  process.stdout.write(`seed ${seed} passed\n`)
} while (performance.now() < endMs)
