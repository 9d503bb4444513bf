/**
 * `npm run chaos` runs each seed in a sandbox with its own processes, mounts, links and `/run`. The
 * whole sandbox is torn down with its init process, however the test ends.
 */
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { TEST_SEED } from '../../src/base/testing/seed.ts'
import { requireSandbox, runInSandbox } from '../harness/sandbox.ts'
import { testBuild, type TestBuild } from '../harness/test-builds.ts'
import type { FaultTestOptions } from './fault-test.ts'
import { ROUNDS_MIN } from './leaks/growth.ts'
import type { LeakTestOptions } from './leaks/leak-test.ts'

const FAULTS = 30
const ROUNDS = 12
/** The exit code that shells use for Ctrl-C. */
const EXIT_INTERRUPTED = 130
const USAGE = `usage: npm run chaos -- [--seed N] [--seeds N] [[--pair] [--faults N] | --leaks [--rounds N]]

Run random commands and faults against real daemons, and fail if Skein breaks a promise.
  --seed N     First seed (default: SKEIN_TEST_SEED, or 1)
  --seeds N    Number of consecutive seeds to run (default: 1)
  --faults N   Number of faults for each seed (default: ${FAULTS})
  --pair       Use only two machines and the service with a standby
  --leaks      Keep the daemons running instead, and fail if any resource keeps growing
  --rounds N   Number of rounds with --leaks, at least ${ROUNDS_MIN} (default: ${ROUNDS})
`
const { values } = parseCommandLine(USAGE, {
  options: {
    seed: { type: 'string' },
    seeds: { type: 'string' },
    faults: { type: 'string' },
    pair: { type: 'boolean', default: false },
    leaks: { type: 'boolean', default: false },
    rounds: { type: 'string' },
    help: HELP,
  },
})
const firstSeed = numberOption('seed', 0) ?? TEST_SEED
const seeds = numberOption('seeds', 1) ?? 1
const faults = numberOption('faults', 1) ?? FAULTS
const rounds = numberOption('rounds', ROUNDS_MIN) ?? ROUNDS
if (values.leaks && (values.faults !== undefined || values.pair))
  exitWithUsage(USAGE, '--leaks injects no faults')
if (!values.leaks && values.rounds !== undefined) exitWithUsage(USAGE, '--rounds requires --leaks')

requireSandbox('chaos')

const interruption = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => interruption.abort())

const failures: string[] = []
for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
  const size = values.leaks ? `--leaks --rounds ${rounds}` : `--faults ${faults}`
  const command = `npm run chaos -- --seed ${seed} ${values.pair ? '--pair ' : ''}${size}`
  process.stdout.write(`${command}\n`)
  const directory = mkdtempSync(join(tmpdir(), 'skein-chaos-'))
  mkdirSync(join(directory, 'logs'))
  const hasFailed = !(await runSeed(seed, directory)) && !interruption.signal.aborted
  const bulky = readdirSync(directory).filter((name) => name !== 'logs')
  for (const name of hasFailed ? bulky : ['']) rmSync(join(directory, name), { recursive: true })
  if (interruption.signal.aborted) process.exit(EXIT_INTERRUPTED)
  if (hasFailed) failures.push(`failed: ${command} (logs: ${directory}/logs)\n`)
}
process.stdout.write(`${failures.join('')}${seeds - failures.length} of ${seeds} seeds passed\n`)
process.exitCode = failures.length === 0 ? 0 : 1

function numberOption(
  name: 'seed' | 'seeds' | 'faults' | 'rounds',
  min: number,
): number | undefined {
  const text = values[name]
  if (text === undefined) return undefined
  if (/^\d{1,9}$/.test(text) && Number(text) >= min) return Number(text)
  return exitWithUsage(USAGE, `--${name} must be a number from ${min} up, got "${text}"`)
}

async function runSeed(seed: number, directory: string): Promise<boolean> {
  // The leak test loads a probe into the daemons, so it runs the sources.
  if (values.leaks) return runSandboxed({ seed, rounds }, { TMPDIR: directory })
  // A long run could outlast the builds in the cache.
  const copy = ({ path, version }: TestBuild): TestBuild => {
    copyFileSync(path, join(directory, basename(path)))
    return { path: join(directory, basename(path)), version }
  }
  const [current, release] = [copy(await testBuild('current')), copy(await testBuild('relabelled'))]
  return runSandboxed(
    { seed, faults, release, isPairOnly: values.pair },
    { TMPDIR: directory, SKEIN_TEST_PROGRAM: current.path },
  )
}

function runSandboxed(
  options: FaultTestOptions | LeakTestOptions,
  env: Readonly<Record<string, string>>,
): Promise<boolean> {
  const script = join(import.meta.dirname, 'sandboxed.ts')
  return runInSandbox(script, options, { env, signal: interruption.signal })
}
