/** Runs the suites in `suites.ts` one after another, and summarises their results. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { setTimeout } from 'node:timers/promises'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { FLAKY_PREFIX, findFailures, summariseSkips } from './failure-lines.ts'
import { CI_TESTS, ON_DEMAND_TESTS, type ExtendedTest } from './suites.ts'

const ALL_TESTS: readonly ExtendedTest[] = [...CI_TESTS, ...ON_DEMAND_TESTS]

const USAGE = `Usage: npm run test:extended [-- --all | --on-demand | NAME...]

Run the named extended tests, or by default the ones that CI runs, and list any failures at the end.
The exit status is 0 if all of them passed.

  --all        Run every extended test
  --on-demand  Run only the tests that are too long for CI
  --list       List the tests with their duration and purpose
  -h, --help   Show this help
`

interface Result {
  readonly isPassed: boolean
  /** Summary lines: the outcome, the failed cases, the retried files and the skipped tests. */
  readonly lines: readonly string[]
}

/** How long to wait for remaining output after a test's process has exited. */
const OUTPUT_DRAIN_MS = 2_000

/** Runs one extended test to completion and passes its output through. */
async function run({ name, minutes, command }: ExtendedTest): Promise<Result> {
  process.stdout.write(`\n== ${name}, about ${minutes} min: ${command}\n`)
  const startedAt = performance.now()
  const child = spawn('sh', ['-c', command], { stdio: ['inherit', 'pipe', 'inherit'] })
  const output: string[] = []
  const lines = createInterface({ input: child.stdout })
  lines.on('line', (line) => {
    process.stdout.write(`${line}\n`)
    output.push(line)
  })
  const [code, signal] = (await once(child, 'exit')) as [number | null, NodeJS.Signals | null]
  // A process that the test left running could keep the pipe open forever.
  await Promise.race([once(child, 'close'), setTimeout(OUTPUT_DRAIN_MS)])
  child.stdout.destroy()
  const elapsed = ((performance.now() - startedAt) / 60_000).toFixed(1)
  const result = code === 0 ? 'passed' : `FAILED (${signal ?? `exit code ${code}`})`
  const notes = [
    ...(code === 0 ? [] : output.flatMap(findFailures)),
    ...output.filter((line) => line.startsWith(FLAKY_PREFIX)),
    ...summariseSkips(output),
  ].map((note) => `  ${note}`)
  return {
    isPassed: code === 0,
    lines: [`${name.padEnd(14)}${result}, ${elapsed} min (expected: ${minutes})`, ...notes],
  }
}

function selectTests(
  names: readonly string[],
  byDefault: readonly ExtendedTest[],
): readonly ExtendedTest[] {
  const unknown = names.filter((name) => ALL_TESTS.every((test) => test.name !== name))
  if (unknown.length > 0) exitWithUsage(USAGE, `unknown extended test: ${unknown.join(', ')}`)
  return names.length > 0 ? ALL_TESTS.filter(({ name }) => names.includes(name)) : byDefault
}

function list(heading: string, tests: readonly ExtendedTest[]): void {
  process.stdout.write(`${heading}\n`)
  for (const { name, minutes, summary } of tests) {
    process.stdout.write(`  ${name.padEnd(14)}${String(minutes).padStart(3)} min  ${summary}\n`)
  }
}

async function main(): Promise<void> {
  const { values, positionals } = parseCommandLine(USAGE, {
    options: {
      all: { type: 'boolean' },
      'on-demand': { type: 'boolean' },
      list: { type: 'boolean' },
      help: HELP,
    },
    allowPositionals: true,
  })
  const tier = values['on-demand'] === true ? ON_DEMAND_TESTS : CI_TESTS
  const tests = selectTests(positionals, values.all === true ? ALL_TESTS : tier)
  if (values.list === true) {
    list('In CI:', CI_TESTS)
    list('On demand:', ON_DEMAND_TESTS)
    return
  }
  // The terminal also sends Ctrl-C to the running test, which cleans up after itself.
  const interruption = new AbortController()
  process.on('SIGINT', () => interruption.abort())
  const results: Result[] = []
  for (const test of tests) {
    if (!interruption.signal.aborted) results.push(await run(test))
  }
  process.stdout.write(`\n${results.flatMap(({ lines }) => lines).join('\n')}\n`)
  process.exitCode =
    !interruption.signal.aborted && results.every(({ isPassed }) => isPassed) ? 0 : 1
}

await main()
