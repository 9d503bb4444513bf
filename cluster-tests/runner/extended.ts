/**
 * The long proofs, one after another: what takes too long for `npm test`. Each states its minutes on
 * two slow (2 GHz) processors; `tidy.test.ts` bounds the sum of those that CI runs.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { setTimeout } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { stripVTControlCharacters } from 'node:util'
import { HELP, endWithUsage, parseCommandLine } from '../../scripts/usage.ts'

interface Proof {
  readonly name: string
  readonly minutes: number
  readonly what: string
  readonly command: string
}

const SIDE_BY_SIDE = 'node cluster-tests/runner/parallel.ts cluster-tests'

const withDaemons = (config: string): string =>
  `node cluster-tests/runner/prepare-daemons.ts && ${SIDE_BY_SIDE}/${config}`

/** What CI runs after `npm cit`. */
export const CI_PROOFS: readonly Proof[] = [
  {
    name: 'container',
    minutes: 4,
    what: 'the quickstart in a container with Docker’s default rights',
    command: 'cluster-tests/container/run.sh',
  },
  {
    name: 'install',
    minutes: 6,
    what: 'each way of the README to install Skein, on a minimal Debian',
    command: 'cluster-tests/install/run.sh npm git executable debian',
  },
  {
    name: 'daemons',
    minutes: 24,
    what: 'daemons that are killed, cut off, full, upgraded and under load',
    command: withDaemons('daemons.config.js'),
  },
  {
    name: 'guests',
    minutes: 11,
    what: 'IPVS, WireGuard, and volumes on NFS and CIFS servers, on kernels that have them',
    command: `${SIDE_BY_SIDE}/guests.config.js`,
  },
]

const ON_DEMAND_PROOFS: readonly Proof[] = [
  {
    name: 'long',
    minutes: 25,
    what: 'the tests of daemons that CI leaves out',
    command: withDaemons('on-demand.config.js'),
  },
  {
    name: 'software',
    minutes: 4,
    what: 'PostgreSQL, Redis, nginx and Java keep data and connections',
    command: 'cluster-tests/software/run.sh',
  },
  {
    name: 'churn',
    minutes: 4,
    what: 'nothing grows while services, networks and nodes come and go',
    command: 'npm run churn',
  },
  {
    name: 'raft',
    minutes: 3,
    what: 'Raft groups keep their promises under simulated faults',
    command: 'npm run sim',
  },
  {
    name: 'layers',
    minutes: 5,
    what: 'images arrive whole: random trees, a hundred kills, a crowd that loses links',
    command: 'cluster-tests/layers.sh',
  },
  {
    name: 'older-npm',
    minutes: 3,
    what: 'npm 10 and 11 install Skein from git',
    command: 'cluster-tests/install/from-git.sh 10 11',
  },
  {
    name: 'systemd',
    minutes: 7,
    what: 'containers survive restarts and an upgrade of the Debian package (amd64 only)',
    command: 'cluster-tests/install/run.sh systemd',
  },
  {
    name: 'emulated',
    minutes: 25,
    what: 'whole daemons under load on a kernel with IPVS and nftables, in QEMU',
    command: `${SIDE_BY_SIDE}/emulated.config.js`,
  },
]

const PROOFS: readonly Proof[] = [...CI_PROOFS, ...ON_DEMAND_PROOFS]

const USAGE = `Usage: npm run proofs [-- --on-demand | NAME...]

Runs the proofs that CI runs, or those with the given names, and says at the end which cases failed.
Ends with 0 when all passed.

  --on-demand  run the proofs that are too long for CI instead
  --list       names, minutes and what they prove
  -h, --help   this text
`

interface Result {
  readonly isPassed: boolean
  /** How it ended, its cases that failed, and its files that passed the second time only. */
  readonly lines: readonly string[]
}

/** How ava marks a case that failed, and a file that ended too early. */
const FAILURE = /^[✘✖×] /
/** How a line begins that names a file which failed beside others and passed alone. */
export const UNSTEADY = 'unsteady:'
const LAST_WORDS_MS = 2_000

/** The lines of ava's output that name what failed. */
export function failuresIn(output: string): readonly string[] {
  const lines = stripVTControlCharacters(output).split('\n')
  return lines.map((line) => line.trim()).filter((line) => FAILURE.test(line))
}

/** Runs one to its end, with its output shown. */
async function run({ name, minutes, command }: Proof): Promise<Result> {
  process.stdout.write(`\n== ${name}, about ${minutes} min: ${command}\n`)
  const began = performance.now()
  const child = spawn('sh', ['-c', command], { stdio: ['inherit', 'pipe', 'inherit'] })
  const failures: string[] = []
  const unsteady: string[] = []
  const lines = createInterface({ input: child.stdout })
  lines.on('line', (line) => {
    process.stdout.write(`${line}\n`)
    failures.push(...failuresIn(line))
    if (line.startsWith(UNSTEADY)) unsteady.push(line)
  })
  const [code, signal] = (await once(child, 'exit')) as [number | null, NodeJS.Signals | null]
  // What a proof leaves running may hold the pipe for ever.
  await Promise.race([once(child, 'close'), setTimeout(LAST_WORDS_MS)])
  child.stdout.destroy()
  const took = ((performance.now() - began) / 60_000).toFixed(1)
  const result = code === 0 ? 'passed' : `FAILED (${signal ?? `exit code ${code}`})`
  const notes = [...(code === 0 ? [] : failures), ...unsteady].map((note) => `  ${note}`)
  return {
    isPassed: code === 0,
    lines: [`${name.padEnd(12)}${result}, ${took} min (stated: ${minutes})`, ...notes],
  }
}

function chosen(names: readonly string[], isOnDemand: boolean): readonly Proof[] {
  const unknown = names.filter((name) => PROOFS.every((proof) => proof.name !== name))
  if (unknown.length > 0) endWithUsage(USAGE, `no such proof: ${unknown.join(', ')}`)
  if (names.length > 0) return PROOFS.filter(({ name }) => names.includes(name))
  return isOnDemand ? ON_DEMAND_PROOFS : CI_PROOFS
}

function list(heading: string, proofs: readonly Proof[]): void {
  process.stdout.write(`${heading}\n`)
  for (const { name, minutes, what } of proofs) {
    process.stdout.write(`  ${name.padEnd(12)}${String(minutes).padStart(2)} min  ${what}\n`)
  }
}

async function main(): Promise<void> {
  const { values, positionals } = parseCommandLine(USAGE, {
    options: { 'on-demand': { type: 'boolean' }, list: { type: 'boolean' }, help: HELP },
    allowPositionals: true,
  })
  const proofs = chosen(positionals, values['on-demand'] === true)
  if (values.list === true) {
    list('In CI:', CI_PROOFS)
    list('On demand:', ON_DEMAND_PROOFS)
    return
  }
  // A terminal's Ctrl-C reaches the running proof by itself, which then cleans up.
  const interruption = new AbortController()
  process.on('SIGINT', () => interruption.abort())
  const results: Result[] = []
  for (const proof of proofs) {
    if (!interruption.signal.aborted) results.push(await run(proof))
  }
  process.stdout.write(`\n${results.flatMap(({ lines }) => lines).join('\n')}\n`)
  process.exitCode =
    !interruption.signal.aborted && results.every(({ isPassed }) => isPassed) ? 0 : 1
}

if (import.meta.url === pathToFileURL(process.argv[1] ?? '').href) await main()
