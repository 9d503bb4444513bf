/**
 * Three managers, each with the memory and the share of a processor that a small board has: the time
 * until they answer, until three replicas run, and until a large image is loaded. The daemons are in
 * control groups of version 1; commands are given from outside of them.
 */
import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { makeDemoImage } from '../scripts/make-image.ts'
import { HELP, parseCommandLine, refuse } from '../scripts/usage.ts'
import { SKEIN, api, skeinOk } from '../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../cluster-tests/harness/swarm.ts'

const BOARDS = 3
const SUBNET = 61
const PERIOD_US = 100_000
const MEBIBYTE = 1024 ** 2
const CGROUPS = '/sys/fs/cgroup'
/** Long enough to see by how much a limit is missed. */
const PATIENCE_MS = 300_000

const USAGE = `Usage: node bench/boards.ts [OPTION...]

Times three managers on small boards. Needs root and control groups of version 1.

  --program FILE   what runs: ./skein (default) or an executable of it
  --memory MIB     of a board (default: 128)
  --percent N      of one processor's time that a board has (default: 15)
  --image MIB      size of the image that is loaded (default: 100)
  -h, --help       this text
`

/** A control group with the limits of a board. */
class Board implements Disposable {
  readonly #folders: readonly string[]

  constructor(name: string, { memoryMib, percent }: Record<'memoryMib' | 'percent', number>) {
    this.#folders = ['memory', 'cpu'].map((controller) => join(CGROUPS, controller, name))
    for (const folder of this.#folders) mkdirSync(folder, { recursive: true })
    this.#write('memory.limit_in_bytes', memoryMib * MEBIBYTE)
    this.#write('cpu.cfs_period_us', PERIOD_US)
    this.#write('cpu.cfs_quota_us', (PERIOD_US * percent) / 100)
  }

  /** What starts a program on the board. */
  get wrapper(): readonly string[] {
    const enter = this.#folders.map((folder) => `echo $$ >${folder}/cgroup.procs`).join('; ')
    return ['sh', '-c', `${enter}; exec "$@"`, 'sh']
  }

  /** Memory that cannot be given back, and how often a process was ended for want of more. */
  get memory(): { readonly usedMib: number; readonly killed: number } {
    const value = (file: string, name: string): number =>
      Number(new RegExp(`^${name} (\\d+)`, 'm').exec(this.#read(file))?.[1] ?? 0)
    const used = value('memory.stat', 'total_rss')
    return {
      usedMib: Math.round(used / MEBIBYTE),
      killed: value('memory.oom_control', 'oom_kill'),
    }
  }

  [Symbol.dispose](): void {
    for (const folder of this.#folders) rmdirSync(folder)
  }

  #path(file: string): string {
    const found = this.#folders.map((folder) => join(folder, file)).find((path) => existsSync(path))
    return found ?? refuse(`control groups: there is no ${file}`)
  }

  #write(file: string, value: number): void {
    writeFileSync(this.#path(file), String(value))
  }

  #read(file: string): string {
    return readFileSync(this.#path(file), 'utf8')
  }
}

async function timed(what: string, work: () => Promise<unknown>): Promise<void> {
  const began = performance.now()
  await work()
  process.stdout.write(`${what}: ${((performance.now() - began) / 1_000).toFixed(1)} s\n`)
}

async function measure(swarm: TestSwarm, boards: readonly Board[], mib: number): Promise<void> {
  const first = swarm.node(0)
  await timed(`${BOARDS} daemons answer`, () => swarm.start())
  await timed(`${BOARDS} managers`, () => swarm.form(BOARDS))
  await timed('a small image', () => swarm.loadImage())
  await timed(`${BOARDS} replicas`, async () => {
    const specification = {
      Name: 'web',
      TaskTemplate: { ContainerSpec: { Image: IMAGE }, Placement: { MaxReplicas: 1 } },
      Mode: { Replicated: { Replicas: BOARDS } },
    }
    await api(first.socket, 'POST', '/services/create', specification)
    await swarm.untilRunning(first, BOARDS, PATIENCE_MS)
  })
  const output = join(swarm.directory, 'large.tar')
  await makeDemoImage({ output, tag: 'large:1', content: randomBytes(mib * MEBIBYTE) })
  await timed(`an image of ${mib} MiB`, () => skeinOk(first, 'image', 'load', '--input', output))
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
    refuse(`${CGROUPS}/memory has no control groups of version 1`)
  }
  const size = { memoryMib: Number(values.memory), percent: Number(values.percent) }
  using groups = new DisposableStack()
  const boards = Array.from({ length: BOARDS }, (_, index) =>
    groups.use(new Board(`skein-board-${process.pid}-${index}`, size)),
  )
  const program = { command: [resolve(values.program)], flags: [] }
  await using swarm = new TestSwarm(
    BOARDS,
    SUBNET,
    boards.map(({ wrapper }) => ({ wrapper, program })),
  )
  await measure(swarm, boards, Number(values.image))
}

await main()
