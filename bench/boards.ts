/**
 * Runs three managers, each limited to the memory and CPU share of a small single-board computer.
 * Measures the time until they respond, until three replicas are running, and until a large image
 * is loaded. The daemons run in v1 cgroups, and the commands run outside them.
 */
import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { makeDemoImage } from '../scripts/make-image.ts'
import { HELP, parseCommandLine, exitWithError } from '../scripts/usage.ts'
import { SKEIN, api, skeinOk } from '../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../cluster-tests/harness/swarm.ts'

const BOARD_COUNT = 3
const SUBNET = 61
const PERIOD_US = 100_000
const MEBIBYTE = 1024 ** 2
const CGROUPS = '/sys/fs/cgroup'
/** Generous, so that a slow run still produces a measurement. */
const TIMEOUT_MS = 300_000

const USAGE = `Usage: node bench/boards.ts [OPTION...]

Time three managers on simulated small boards. Requires root and cgroup v1.

  --program FILE   Program to run: ./skein (default) or a single executable
  --memory MIB     Memory per board (default: 128)
  --percent N      CPU per board, as a percentage of one core (default: 15)
  --image MIB      Size of the image to load (default: 100)
  -h, --help       Show this help
`

/** A cgroup with the resource limits of a board. */
class Board implements Disposable {
  readonly #directories: readonly string[]

  constructor(name: string, { memoryMib, percent }: Record<'memoryMib' | 'percent', number>) {
    this.#directories = ['memory', 'cpu'].map((controller) => join(CGROUPS, controller, name))
    for (const directory of this.#directories) mkdirSync(directory, { recursive: true })
    this.#write('memory.limit_in_bytes', memoryMib * MEBIBYTE)
    this.#write('cpu.cfs_period_us', PERIOD_US)
    this.#write('cpu.cfs_quota_us', (PERIOD_US * percent) / 100)
  }

  /** Command prefix that runs a program in this cgroup. */
  get wrapper(): readonly string[] {
    const enter = this.#directories
      .map((directory) => `echo $$ >${directory}/cgroup.procs`)
      .join('; ')
    return ['sh', '-c', `${enter}; exec "$@"`, 'sh']
  }

  /** Unreclaimable memory in use, and the number of OOM kills. */
  get memory(): { readonly usedMib: number; readonly killed: number } {
    const readCounter = (file: string, name: string): number =>
      Number(new RegExp(`^${name} (\\d+)`, 'm').exec(this.#read(file))?.[1] ?? 0)
    const used = readCounter('memory.stat', 'total_rss')
    return {
      usedMib: Math.round(used / MEBIBYTE),
      killed: readCounter('memory.oom_control', 'oom_kill'),
    }
  }

  [Symbol.dispose](): void {
    for (const directory of this.#directories) rmdirSync(directory)
  }

  #path(file: string): string {
    const found = this.#directories
      .map((directory) => join(directory, file))
      .find((path) => existsSync(path))
    return found ?? exitWithError(`cgroup: ${file} not found`)
  }

  #write(file: string, value: number): void {
    writeFileSync(this.#path(file), String(value))
  }

  #read(file: string): string {
    return readFileSync(this.#path(file), 'utf8')
  }
}

async function timed(label: string, work: () => Promise<unknown>): Promise<void> {
  const startMs = performance.now()
  await work()
  process.stdout.write(`${label}: ${((performance.now() - startMs) / 1_000).toFixed(1)} s\n`)
}

async function measure(swarm: TestSwarm, boards: readonly Board[], mib: number): Promise<void> {
  const first = swarm.node(0)
  await timed(`start ${BOARD_COUNT} daemons`, () => swarm.start())
  await timed(`form a swarm of ${BOARD_COUNT} managers`, () => swarm.form(BOARD_COUNT))
  await timed('load a small image', () => swarm.loadImage())
  await timed(`start ${BOARD_COUNT} replicas`, async () => {
    const specification = {
      Name: 'web',
      TaskTemplate: { ContainerSpec: { Image: IMAGE }, Placement: { MaxReplicas: 1 } },
      Mode: { Replicated: { Replicas: BOARD_COUNT } },
    }
    await api(first.socket, 'POST', '/services/create', specification)
    await swarm.untilRunning(first, BOARD_COUNT, TIMEOUT_MS)
  })
  const output = join(swarm.directory, 'large.tar')
  await makeDemoImage({ output, tag: 'large:1', content: randomBytes(mib * MEBIBYTE) })
  await timed(`load a ${mib} MiB image`, () => skeinOk(first, 'image', 'load', '--input', output))
  process.stdout.write(`memory: ${JSON.stringify(boards.map(({ memory }) => memory))}\n`)
}

async function main(): Promise<void> {
  const { values } = parseCommandLine(USAGE, {
    options: {
      program: { type: 'string', default: SKEIN },
      memory: { type: 'string', default: '128' },
      percent: { type: 'string', default: '15' },
      image: { type: 'string', default: '100' },
      help: HELP,
    },
  })
  if (!existsSync(join(CGROUPS, 'memory/memory.limit_in_bytes'))) {
    exitWithError(`${CGROUPS}/memory is not a cgroup v1 hierarchy`)
  }
  const limits = { memoryMib: Number(values.memory), percent: Number(values.percent) }
  using groups = new DisposableStack()
  const boards = Array.from({ length: BOARD_COUNT }, (_, index) =>
    groups.use(new Board(`skein-board-${process.pid}-${index}`, limits)),
  )
  const program = { command: [resolve(values.program)], flags: [] }
  await using swarm = new TestSwarm(
    BOARD_COUNT,
    SUBNET,
    boards.map(({ wrapper }) => ({ wrapper, program })),
  )
  await measure(swarm, boards, Number(values.image))
}

await main()
