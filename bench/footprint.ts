/**
 * Measures the footprint of one idle manager, with and without tasks: resident memory (RSS),
 * proportional memory (PSS, which counts a shared page once), anonymous memory and CPU time across
 * all of a peer's processes. It also measures the time from starting the daemon until its API
 * responds. Container monitors (conmon, containerd-shim) are included, but the containers' own
 * processes are not.
 *
 * Measure PSS with the single executable. A checkout shares the pages of its Node binary with this
 * process, and is charged for only half of them.
 */
import { execFileSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { Results, parseComparisonOptions } from './comparison.ts'
import { poll } from '../cluster-tests/harness/peers/engine-client.ts'
import { BENCH_IMAGE } from './image.ts'
import type { Peer, PeerName } from './peer.ts'
import {
  readCpuSeconds,
  readMemory,
  findProcesses,
} from '../cluster-tests/harness/peers/process-table.ts'
import { progress, record, recordEnvironment, withPeers } from './session.ts'

const TIMING = { intervalMs: 100, timeoutMs: 120_000 }

interface Options {
  readonly peers: readonly PeerName[]
  readonly program: string
  readonly tasks: readonly number[]
  readonly rounds: number
  readonly starts: number
  /** Idle time before memory is read. Both V8 and Go release memory with a delay. */
  readonly restMs: number
}

function readOptions(): Options {
  const { peers, program, numbers, count } = parseComparisonOptions({
    tasks: '10',
    rounds: '3',
    starts: '3',
    rest: '30',
  })
  return {
    peers,
    program,
    tasks: numbers('tasks'),
    rounds: count('rounds'),
    starts: count('starts'),
    restMs: count('rest') * 1_000,
  }
}

async function run(options: Options): Promise<void> {
  const results = new Results()
  evictFromPageCache(options.program)
  await withPeers(options.program, async (start) => {
    for (let round = 1; round <= options.rounds; round += 1) {
      for (const name of round % 2 === 1 ? options.peers : options.peers.toReversed()) {
        // Run one peer at a time, because a second one would share pages and use CPU time.
        const peer = await start(name)
        if (round === 1) await recordEnvironment([peer])
        progress(`round ${round}: ${name}`)
        await measure(peer, options, results)
        await peer.stop()
      }
    }
  })
  process.stdout.write(`\n${results.table(options.peers)}\n`)
}

/**
 * A file that has just been written is cached in large folios, which the kernel maps whole. That
 * would add 25 MiB to the PSS of a fresh build, compared with the same file after a reboot.
 */
function evictFromPageCache(path: string): void {
  execFileSync('sync', [path])
  execFileSync('dd', [`if=${path}`, 'iflag=nocache', 'count=0', 'status=none'])
}

async function measure(peer: Peer, options: Options, results: Results): Promise<void> {
  addResults(results, peer, { 'First start (s)': peer.startupMs() / 1_000 })
  await measureMemory(peer, { ...options, count: 0 }, results)
  for (const count of options.tasks) {
    const id = await peer.client.createService({
      name: `idle${count}`,
      image: BENCH_IMAGE,
      replicas: count,
    })
    await poll(`${count} tasks`, TIMING, async () => {
      const tasks = await peer.client.tasks(id)
      return tasks.filter((task) => task.Status.State === 'running').length >= count || undefined
    })
    await measureMemory(peer, { ...options, count }, results)
    await peer.client.removeService(id)
    await poll(`removal of ${count} tasks`, TIMING, async () => {
      const remaining = findProcesses(peer.directory).filter(isContainerMonitor).length
      return remaining === 0 || undefined
    })
  }
  for (let i = 0; i < options.starts; i += 1) {
    await peer.restart()
    // A daemon may answer a ping before it can serve the swarm's state.
    const pingedMs = performance.now()
    await poll(
      'the list of nodes',
      { ...TIMING, intervalMs: 5 },
      async () => (await peer.client.listsNodes()) || undefined,
    )
    const listedMs = peer.startupMs() + performance.now() - pingedMs
    addResults(results, peer, {
      'Restart, until a ping is answered (s)': peer.startupMs() / 1_000,
      'Restart, until nodes are listed (s)': listedMs / 1_000,
    })
  }
}

async function measureMemory(
  peer: Peer,
  { count: tasks, restMs }: { readonly count: number; readonly restMs: number },
  results: Results,
): Promise<void> {
  const before = cpuSeconds(peer)
  await sleep(restMs)
  const cpu = ((cpuSeconds(peer) - before) * 1_000) / (restMs / 1_000)
  const programs: Record<string, { count: number; rssMiB: number; pssMiB: number }> = {}
  let rssMiB = 0
  let pssMiB = 0
  let anonymousMiB = 0
  for (const { pid, program } of findProcesses(peer.directory)) {
    const memory = readMemory(pid)
    if (memory === undefined) continue
    const sum = (programs[program] ??= { count: 0, rssMiB: 0, pssMiB: 0 })
    sum.count += 1
    sum.rssMiB += memory.rssKiB / 1_024
    sum.pssMiB += memory.pssKiB / 1_024
    rssMiB += memory.rssKiB / 1_024
    pssMiB += memory.pssKiB / 1_024
    anonymousMiB += memory.anonymousKiB / 1_024
  }
  record({ peer: peer.name, what: 'programs', tasks, programs })
  addResults(results, peer, {
    [`RSS, ${tasks} tasks (MiB)`]: rssMiB,
    [`PSS, ${tasks} tasks (MiB)`]: pssMiB,
    [`Anonymous memory, ${tasks} tasks (MiB)`]: anonymousMiB,
    [`CPU, ${tasks} tasks (ms/s)`]: cpu,
  })
}

function cpuSeconds(peer: Peer): number {
  return findProcesses(peer.directory).reduce((sum, { pid }) => sum + (readCpuSeconds(pid) ?? 0), 0)
}

/** Returns whether a process is a container monitor, which runs until its container is gone. */
function isContainerMonitor(entry: { readonly program: string }): boolean {
  return entry.program === 'conmon' || entry.program.startsWith('containerd-shim')
}

function addResults(results: Results, peer: Peer, values: Readonly<Record<string, number>>): void {
  for (const [what, value] of Object.entries(values)) {
    record({ peer: peer.name, what, value })
    results.add(what, peer.name, value)
  }
}

await run(readOptions())
