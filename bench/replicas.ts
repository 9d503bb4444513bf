/**
 * Measures the time from `service create` until all replicas are running, and from killing a
 * container's main process with SIGKILL until its replacement is running. The peers use the same
 * image and run in interleaved rounds. Both events are detected by polling `GET /tasks` every
 * `POLL_MS`.
 */
import { killIfRunning } from '../cluster-tests/harness/peers/daemon.ts'
import { Results, parseComparisonOptions } from './comparison.ts'
import { untilMachineIsIdle } from './cpu-time.ts'
import { poll, type EngineTask } from '../cluster-tests/harness/peers/engine-client.ts'
import { BENCH_IMAGE } from './image.ts'
import type { Peer, PeerName } from './peer.ts'
import { isAlive } from '../cluster-tests/harness/peers/process-table.ts'
import { progress, record, recordEnvironment, withPeers } from './session.ts'

const POLL_MS = 20
const TIMEOUT_MS = 180_000
const TIMING = { intervalMs: POLL_MS, timeoutMs: TIMEOUT_MS }

interface Options {
  readonly peers: readonly PeerName[]
  readonly program: string
  readonly replicas: readonly number[]
  readonly rounds: number
  readonly deaths: number
}

function readOptions(): Options {
  const { peers, program, numbers, count } = parseComparisonOptions({
    replicas: '1,10,50',
    rounds: '5',
    deaths: '5',
  })
  return {
    peers,
    program,
    replicas: numbers('replicas'),
    rounds: count('rounds'),
    deaths: count('deaths'),
  }
}

async function run(options: Options): Promise<void> {
  await withPeers(options.program, async (start) => {
    const peers: Peer[] = []
    for (const name of options.peers) peers.push(await start(name))
    await recordEnvironment(peers)
    const results = new Results()
    for (let round = 1; round <= options.rounds; round += 1) {
      // Reverse the order every other round, so that neither peer always goes first.
      const order = round % 2 === 1 ? peers : peers.toReversed()
      for (const replicas of options.replicas) {
        for (const peer of order) {
          progress(`round ${round}: ${peer.name}: ${replicas} replicas`)
          await measureReplicas(peer, replicas, results)
        }
      }
      for (const peer of order) {
        progress(`round ${round}: ${peer.name}: killing ${options.deaths} containers`)
        await measureReplacements(peer, options.deaths, results)
      }
    }
    process.stdout.write(`\n${results.table(options.peers, { divisor: 1_000, unit: 's' })}\n`)
  })
}

async function measureReplicas(peer: Peer, replicas: number, results: Results): Promise<void> {
  await withService(peer, replicas, (createdMs, runningMs) => {
    addResult(results, {
      peer: peer.name,
      what: `Start ${replicas} replica(s)`,
      ms: runningMs,
      createMs: createdMs,
    })
    return Promise.resolve()
  })
}

async function measureReplacements(peer: Peer, deaths: number, results: Results): Promise<void> {
  await withService(peer, 1, async (_createdMs, _runningMs, serviceId) => {
    for (let i = 0; i < deaths; i += 1) {
      await untilMachineIsIdle()
      const [victim] = runningTasks(await peer.client.tasks(serviceId))
      if (victim === undefined) throw new Error('no running task to kill')
      const startMs = performance.now()
      killIfRunning(mainPid(victim))
      await poll('the replacement', TIMING, async () => {
        const running = runningTasks(await peer.client.tasks(serviceId))
        return running.some((task) => task.ID !== victim.ID) || undefined
      })
      addResult(results, {
        peer: peer.name,
        what: 'Replace a killed container',
        ms: performance.now() - startMs,
      })
    }
  })
}

/** Creates a service, calls `work` once all replicas run, then removes it and waits for cleanup. */
async function withService(
  peer: Peer,
  replicas: number,
  work: (createdMs: number, runningMs: number, serviceId: string) => Promise<void>,
): Promise<void> {
  await untilMachineIsIdle()
  const name = `bench-${replicas}-${Math.round(performance.now())}`
  const startMs = performance.now()
  const id = await peer.client.createService({ name, image: BENCH_IMAGE, replicas })
  const createdMs = performance.now() - startMs
  const pids = new Set<number>()
  try {
    await poll(`${replicas} replicas of ${peer.name}`, TIMING, async () => {
      const running = runningTasks(await peer.client.tasks(id))
      return running.length >= replicas || undefined
    })
    await work(createdMs, performance.now() - startMs, id)
    for (const task of runningTasks(await peer.client.tasks(id))) pids.add(mainPid(task))
  } finally {
    await peer.client.removeService(id)
  }
  await poll(`removal of the replicas of ${peer.name}`, TIMING, async () => {
    if ([...pids].some((pid) => isAlive(pid))) return undefined
    const remaining = await countRemainingTasks(peer, id)
    return remaining === 0 || undefined
  })
}

/** Counts the tasks still listed for a removed service. A peer may respond with 404 instead. */
async function countRemainingTasks(peer: Peer, serviceId: string): Promise<number> {
  try {
    return (await peer.client.tasks(serviceId)).length
  } catch (error) {
    if (error instanceof Error && error.message.includes(': 404 ')) return 0
    throw error
  }
}

function runningTasks(tasks: readonly EngineTask[]): EngineTask[] {
  return tasks.filter((task) => task.DesiredState === 'running' && task.Status.State === 'running')
}

function mainPid(task: EngineTask): number {
  const pid = task.Status.ContainerStatus?.PID ?? 0
  if (pid <= 1) throw new Error(`task ${task.ID}: PID is unknown`)
  return pid
}

function addResult(
  results: Results,
  measurement: {
    readonly peer: PeerName
    readonly what: string
    readonly ms: number
    readonly createMs?: number
  },
): void {
  record(measurement)
  results.add(measurement.what, measurement.peer, measurement.ms)
}

await run(readOptions())
