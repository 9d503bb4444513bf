/**
 * Measures how long each runtime takes to start tasks and how much memory a task costs, next to
 * Docker Swarm with runc. Memory is the PSS of every process that appears on the machine while the
 * tasks start, so it includes the monitors, the sandbox's kernel and the program itself. Nothing
 * else may start processes during a run.
 */
import { readdirSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { poll } from '../cluster-tests/harness/peers/engine-client.ts'
import { readMemory } from '../cluster-tests/harness/peers/process-table.ts'
import { wasmImageArchive } from '../cluster-tests/harness/wasm.ts'
import { PrivateContainerd } from '../src/runtime/testing/private-containerd.ts'
import { RUNSC } from '../src/runtime/testing/gvisor.ts'
import { parseComparisonOptions } from './comparison.ts'
import { BENCH_IMAGE } from './image.ts'
import type { Peer, PeerName } from './peer.ts'
import { progress, record, recordEnvironment, withPeers } from './session.ts'
import { formatRange, markdownTable, summarise } from './statistics.ts'

const TIMING = { intervalMs: 20, timeoutMs: 120_000 }
/** Idle time before memory is read, and before the next measurement. */
const REST_MS = 2_000
const WASM_IMAGE = 'sleeper:wasm'
const SLEEP = { Image: BENCH_IMAGE, Args: ['sleep', '100000'] }

interface Subject {
  readonly name: string
  readonly peer: PeerName
  readonly labels?: Readonly<Record<string, string>>
  /** Defaults to BusyBox's `sleep`. */
  readonly container?: object
}

const BASELINE = 'Docker Swarm'
const SUBJECTS: readonly Subject[] = [
  { name: 'crun', peer: 'skein' },
  { name: 'crun, remapped', peer: 'skein', labels: { 'skein.userns': 'remap' } },
  { name: 'containerd', peer: 'skein', labels: { 'skein.runtime': 'containerd' } },
  { name: 'gVisor', peer: 'skein', labels: { 'skein.runtime': 'gvisor' } },
  {
    name: 'WebAssembly',
    peer: 'skein',
    labels: { 'skein.runtime': 'wasm' },
    container: { Image: WASM_IMAGE },
  },
  { name: BASELINE, peer: 'docker' },
]

interface Sample {
  readonly startSeconds: number
  readonly taskMiB: number
}

function processIds(): Set<number> {
  return new Set(
    readdirSync('/proc')
      .map(Number)
      .filter((pid) => Number.isInteger(pid)),
  )
}

function newProcessesMiB(before: ReadonlySet<number>): number {
  const added = [...processIds().difference(before)]
  return added.reduce((sum, pid) => sum + (readMemory(pid)?.pssKiB ?? 0), 0) / 1_024
}

async function measure({ client }: Peer, subject: Subject, replicas: number): Promise<Sample> {
  const before = processIds()
  const startedMs = performance.now()
  const id = await client.createFromSpec({
    Name: 'measured',
    Labels: subject.labels ?? {},
    TaskTemplate: {
      ContainerSpec: { ...(subject.container ?? SLEEP), StopGracePeriod: 1_000_000 },
    },
    Mode: { Replicated: { Replicas: replicas } },
  })
  await poll(`${replicas} tasks with ${subject.name}`, TIMING, async () => {
    const statuses = (await client.tasks(id)).map(({ Status }) => Status)
    const failure = statuses.find(({ State }) => State === 'failed' || State === 'rejected')
    if (failure !== undefined) throw new Error(`${subject.name}: ${failure.Err}`)
    return statuses.filter(({ State }) => State === 'running').length === replicas || undefined
  })
  const startSeconds = (performance.now() - startedMs) / 1_000
  await sleep(REST_MS)
  const taskMiB = newProcessesMiB(before) / replicas
  await client.removeService(id)
  await poll('the tasks to exit', { ...TIMING, intervalMs: 200 }, () =>
    Promise.resolve(newProcessesMiB(before) === 0 || undefined),
  )
  await sleep(REST_MS)
  return { startSeconds, taskMiB }
}

function formatTable(samples: ReadonlyMap<string, Sample[][]>, replicas: number): string {
  const columns = [
    (round: Sample[]) => round[0]?.startSeconds ?? 0,
    (round: Sample[]) => round[1]?.startSeconds ?? 0,
    (round: Sample[]) => round[1]?.taskMiB ?? 0,
  ]
  const baseline = samples.get(BASELINE)
  const rows = [...samples].map(([name, rounds]) => [
    name,
    ...columns.map((pick) => {
      const summary = summarise(rounds.map(pick))
      const ratio = baseline && summary.median / summarise(baseline.map(pick)).median
      return formatRange(summary, 1, '') + (ratio === undefined ? '' : `, ${ratio.toFixed(2)}×`)
    }),
  ])
  const heading = ['Runtime', 'Start 1 task (s)', `Start ${replicas} (s)`, 'PSS per task (MiB)']
  return markdownTable([heading, ...rows])
}

const { peers: names, program, count } = parseComparisonOptions({ replicas: '10', rounds: '5' })
const subjects = SUBJECTS.filter(({ peer }) => names.includes(peer))
const samples = new Map(subjects.map(({ name }) => [name, [] as Sample[][]]))
await using containerd = await PrivateContainerd.start()
const env = { SKEIN_CONTAINERD: containerd.address, SKEIN_ADD_RUNTIME: `gvisor=${RUNSC}` }
await withPeers(program, async (start) => {
  const peers = new Map<PeerName, Peer>()
  for (const name of names) peers.set(name, await start(name, env))
  await recordEnvironment([...peers.values()])
  await peers.get('skein')?.client.loadImage(wasmImageArchive(WASM_IMAGE))
  // Round 0 is not counted: it loads the code of each runtime and runs its test task.
  for (let round = 0; round <= count('rounds'); round += 1) {
    for (const subject of round % 2 === 0 ? subjects : subjects.toReversed()) {
      const peer = peers.get(subject.peer)
      if (peer === undefined) continue
      progress(`round ${round}: ${subject.name}`)
      const one = await measure(peer, subject, 1)
      if (round === 0) continue
      const many = await measure(peer, subject, count('replicas'))
      record({ runtime: subject.name, one, many })
      samples.get(subject.name)?.push([one, many])
    }
  }
})
process.stdout.write(`\n${formatTable(samples, count('replicas'))}\n`)
