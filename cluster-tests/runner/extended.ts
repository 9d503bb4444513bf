/**
 * Runs the extended tests, which take too long for the other tiers, one after another. Each has an
 * estimate of its duration on two slow (2 GHz) cores, which the summary shows next to the real one.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { setTimeout } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { stripVTControlCharacters } from 'node:util'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'

interface ExtendedTest {
  readonly name: string
  readonly minutes: number
  readonly summary: string
  readonly command: string
}

const RUN_PARALLEL = 'node cluster-tests/runner/parallel.ts cluster-tests'

const withDaemons = (config: string): string =>
  `node cluster-tests/runner/prepare-daemons.ts && ${RUN_PARALLEL}/${config}`

/** The single executable starts a daemon with half the CPU time of a checkout. */
const USE_EXECUTABLE =
  'SKEIN_TEST_PROGRAM=${SKEIN_TEST_PROGRAM:-$(npm run -s executable -- --plain)} && export SKEIN_TEST_PROGRAM'

const PREPARE_FLEET = `sh scripts/prepare.sh --extended && ${USE_EXECUTABLE}`

/** The extended tests that CI runs. */
export const CI_TESTS: readonly ExtendedTest[] = [
  {
    name: 'container',
    minutes: 4,
    summary: 'the quickstart works in a container with Docker’s default privileges',
    command: 'cluster-tests/container/run.sh',
  },
  {
    name: 'install',
    minutes: 4,
    summary: 'the npm package, the executable and the Debian package work on a minimal Debian',
    command: 'cluster-tests/install/run.sh npm executable debian',
  },
  {
    name: 'daemons',
    minutes: 24,
    summary: 'daemons survive kills, partitions, full disks, upgrades and load',
    command: `${USE_EXECUTABLE} && ${withDaemons('daemons.config.js')}`,
  },
  {
    name: 'guests',
    minutes: 8,
    summary: 'IPVS, WireGuard, and NFS and CIFS volumes work on guest kernels that support them',
    command: `${RUN_PARALLEL}/guests.config.js`,
  },
  {
    name: 'platforms',
    minutes: 6,
    summary: 'the package works on Debian 13 with systemd, cgroup v2, AppArmor and IPVS',
    command: `${RUN_PARALLEL}/platforms.config.js`,
  },
]

export const ON_DEMAND_TESTS: readonly ExtendedTest[] = [
  {
    name: 'long',
    minutes: 35,
    summary: 'the daemon and guest tests that are too long for CI',
    command: withDaemons('on-demand.config.js'),
  },
  {
    name: 'dockerd',
    minutes: 12,
    summary: 'the same commands give the same results on Skein and on a live dockerd',
    command: 'node cluster-tests/docker-comparison/run.ts',
  },
  {
    name: 'software',
    minutes: 4,
    summary: 'PostgreSQL, Redis, nginx and Java keep their data and connections',
    command: 'cluster-tests/software/run.sh',
  },
  {
    name: 'chaos',
    minutes: 150,
    summary: 'a swarm keeps its promises under 300 random faults',
    command: 'npm run chaos -- --seeds 10',
  },
  {
    name: 'chaos-pair',
    minutes: 20,
    summary: 'two machines with a standby keep the data that clients use under 100 random faults',
    command: 'npm run chaos -- --pair --faults 100',
  },
  {
    name: 'chaos-bugs',
    minutes: 15,
    summary: 'the chaos test detects three bugs that are built into Skein on purpose',
    command: 'node cluster-tests/chaos/self-test.ts',
  },
  {
    name: 'leaks',
    minutes: 4,
    summary: 'nothing leaks while services, networks and nodes are added and removed',
    command: 'npm run chaos -- --leaks',
  },
  {
    name: 'raft',
    minutes: 3,
    summary: 'Raft groups keep their guarantees under simulated faults',
    command: 'npm run sim',
  },
  {
    name: 'layers',
    minutes: 5,
    summary: 'images arrive intact with random file trees, 100 kills, and many nodes losing links',
    command: 'cluster-tests/layers.sh',
  },
  {
    name: 'git',
    minutes: 3,
    summary: 'the latest npm installs Skein from git on a minimal Debian',
    command: 'cluster-tests/install/run.sh git',
  },
  {
    name: 'older-npm',
    minutes: 3,
    summary: 'npm 10 and 11 install Skein from git',
    command: 'cluster-tests/install/from-git.sh 10 11',
  },
  {
    name: 'mac',
    minutes: 6,
    summary: 'the client builds, installs and works on an imitation of macOS',
    command: 'ava --config cluster-tests/install/mac/ava.config.js',
  },
  {
    name: 'systemd',
    minutes: 7,
    summary: 'containers survive restarts and an upgrade of the Debian package (amd64 only)',
    command: 'cluster-tests/install/run.sh systemd',
  },
  {
    name: 'fleet',
    minutes: 30,
    summary: 'machines with systemd are installed over SSH and upgraded, and follow the tutorial',
    command: `${PREPARE_FLEET} && ava --config cluster-tests/fleet.config.js`,
  },
  {
    name: 'fleet-guests',
    minutes: 25,
    summary: 'the same in QEMU guests with disks, which lose power during an upgrade (amd64 only)',
    command:
      `${PREPARE_FLEET} && SKEIN_FLEET=guest ` +
      'ava --config cluster-tests/fleet.config.js cluster-tests/fleet/lifecycle.test.ts',
  },
  {
    name: 'emulated',
    minutes: 6,
    summary: 'complete daemons run under load on a kernel with IPVS and nftables',
    command: `${RUN_PARALLEL}/emulated.config.js`,
  },
  {
    name: 'testing',
    minutes: 6,
    summary: 'the platforms suite passes with the programs of Debian testing',
    command: `SKEIN_TEST_SUITE=forky ${RUN_PARALLEL}/platforms.config.js`,
  },
  {
    name: 'debian',
    minutes: 30,
    summary: 'the longer tests on Debian 13, such as three nodes with IPVS through a reboot',
    command: 'ava --config cluster-tests/platforms-on-demand.config.js',
  },
  {
    name: 'cgroup-v2',
    minutes: 75,
    summary: 'the daemons suite passes on a kernel with cgroup v2, IPVS and nftables',
    command: 'node cluster-tests/platforms/daemon-tests.ts',
  },
  {
    name: 'arm64',
    minutes: 5,
    summary: 'containers and a service run on an emulated arm64 board with 16 KiB pages',
    command: 'cluster-tests/platforms/arm64/run.sh',
  },
]

const ALL_TESTS: readonly ExtendedTest[] = [...CI_TESTS, ...ON_DEMAND_TESTS]

const USAGE = `Usage: npm run test:extended [-- --on-demand | NAME...]

Run the named extended tests, or by default the ones that CI runs, and list any failures at the end.
The exit status is 0 if all of them passed.

  --on-demand  Run the tests that are too long for CI instead
  --list       List the tests with their duration and purpose
  -h, --help   Show this help
`

interface Result {
  readonly isPassed: boolean
  /** Summary lines: the outcome, the failed cases, and the files that passed only on a retry. */
  readonly lines: readonly string[]
}

/** The mark that ava prints before a failed case or a file that exited early. */
const FAILURE = /^[✘✖×] /
/** Prefix of the output line for a file that failed at first but passed when retried alone. */
export const FLAKY_PREFIX = 'flaky:'
/** How long to wait for remaining output after a test's process has exited. */
const OUTPUT_DRAIN_MS = 2_000

/** Returns the lines of ava's output that report a failure. */
export function findFailures(output: string): readonly string[] {
  const lines = stripVTControlCharacters(output).split('\n')
  return lines.map((line) => line.trim()).filter((line) => FAILURE.test(line))
}

/** Runs one extended test to completion and passes its output through. */
async function run({ name, minutes, command }: ExtendedTest): Promise<Result> {
  process.stdout.write(`\n== ${name}, about ${minutes} min: ${command}\n`)
  const startedAt = performance.now()
  const child = spawn('sh', ['-c', command], { stdio: ['inherit', 'pipe', 'inherit'] })
  const failures: string[] = []
  const flaky: string[] = []
  const lines = createInterface({ input: child.stdout })
  lines.on('line', (line) => {
    process.stdout.write(`${line}\n`)
    failures.push(...findFailures(line))
    if (line.startsWith(FLAKY_PREFIX)) flaky.push(line)
  })
  const [code, signal] = (await once(child, 'exit')) as [number | null, NodeJS.Signals | null]
  // A process that the test left running could keep the pipe open forever.
  await Promise.race([once(child, 'close'), setTimeout(OUTPUT_DRAIN_MS)])
  child.stdout.destroy()
  const elapsed = ((performance.now() - startedAt) / 60_000).toFixed(1)
  const result = code === 0 ? 'passed' : `FAILED (${signal ?? `exit code ${code}`})`
  const notes = [...(code === 0 ? [] : failures), ...flaky].map((note) => `  ${note}`)
  return {
    isPassed: code === 0,
    lines: [`${name.padEnd(12)}${result}, ${elapsed} min (expected: ${minutes})`, ...notes],
  }
}

function selectTests(names: readonly string[], isOnDemand: boolean): readonly ExtendedTest[] {
  const unknown = names.filter((name) => ALL_TESTS.every((test) => test.name !== name))
  if (unknown.length > 0) exitWithUsage(USAGE, `unknown extended test: ${unknown.join(', ')}`)
  if (names.length > 0) return ALL_TESTS.filter(({ name }) => names.includes(name))
  return isOnDemand ? ON_DEMAND_TESTS : CI_TESTS
}

function list(heading: string, tests: readonly ExtendedTest[]): void {
  process.stdout.write(`${heading}\n`)
  for (const { name, minutes, summary } of tests) {
    process.stdout.write(`  ${name.padEnd(12)}${String(minutes).padStart(3)} min  ${summary}\n`)
  }
}

async function main(): Promise<void> {
  const { values, positionals } = parseCommandLine(USAGE, {
    options: { 'on-demand': { type: 'boolean' }, list: { type: 'boolean' }, help: HELP },
    allowPositionals: true,
  })
  const tests = selectTests(positionals, values['on-demand'] === true)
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

if (import.meta.url === pathToFileURL(process.argv[1] ?? '').href) await main()
