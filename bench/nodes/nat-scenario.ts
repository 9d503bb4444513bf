/** Sparse traffic between workers at sites behind NAT, which can connect only through the managers. */
import { assert } from '../../src/base/assert.ts'
import { errorText } from '../../src/base/errors.ts'
import { unchecked } from '../../src/base/testing/mesh-methods.ts'
import type { Mesh } from '../../src/mesh/interfaces.ts'
import type { SimulatedNetwork } from '../../src/mesh/testing/simulation/simulated-network.ts'
import type { Rng } from '../../src/raft/testing/sim/rng.ts'

const SITE_NODES = 3
const CALL_INTERVAL_MS = 100
/** Long enough for both ends to find a link unused, even if one has just refused to release it. */
const RELEASE_TIMEOUT_MS = 150_000
const ECHO = unchecked('echo')

interface Worker {
  readonly ip: string
  readonly mesh: Mesh
}

export interface CallReport {
  /** The time from each call to its response. */
  readonly callsMs: readonly number[]
  /** The most relayed links that existed at a time, and the number that remained. */
  readonly links: { readonly peak: number; readonly idle: number }
}

/** Blocks all traffic between workers at different sites. Consecutive addresses share a site. */
export function separateSites(network: SimulatedNetwork, workerIps: readonly string[]): void {
  const sites = new Map(workerIps.map((ip, index) => [ip, Math.floor(index / SITE_NODES)]))
  network.partition((a, b) => sites.has(a) && sites.has(b) && sites.get(a) !== sites.get(b))
}

/**
 * Lets up to `count` different pairs of workers at different sites call each other, one pair at a
 * time, and then waits until their links have been released.
 * @throws if a call fails, or if any worker loses a peer
 */
export async function callAcrossSites(
  network: SimulatedNetwork,
  workers: readonly Worker[],
  { rng, count }: { readonly rng: Rng; readonly count: number },
): Promise<CallReport> {
  const { simulation } = network
  const relayed = new Set<string>()
  const failures: string[] = []
  const callsMs: number[] = []
  using subscriptions = new DisposableStack()
  for (const { ip, mesh } of workers) {
    mesh.handle(ECHO, (body) => body)
    const unsubscribe = mesh.onPeer(({ nodeId, reachable, via }) => {
      if (!reachable) failures.push(`${ip} lost node ${nodeId}`)
      if (via === undefined) relayed.delete(`${ip} ${nodeId}`)
      else relayed.add(`${ip} ${nodeId}`)
    })
    subscriptions.defer(unsubscribe)
    for (const { nodeId, via } of mesh.peers())
      if (via !== undefined) relayed.add(`${ip} ${nodeId}`)
  }
  const call = async (from: Worker, to: Worker): Promise<void> => {
    const startMs = simulation.nowMs
    try {
      await from.mesh.request(to.mesh.self.nodeId, ECHO, null)
      await to.mesh.request(from.mesh.self.nodeId, ECHO, null)
      callsMs.push(simulation.nowMs - startMs)
    } catch (error) {
      failures.push(`${from.ip} could not call ${to.ip}: ${errorText(error)}`)
    }
  }
  const calls: Promise<void>[] = []
  let peakEnds = 0
  for (const [from, to] of choosePairs(network, workers, { rng, count })) {
    calls.push(call(from, to))
    await simulation.runFor(CALL_INTERVAL_MS)
    peakEnds = Math.max(peakEnds, relayed.size)
    assert(failures.length === 0, `after ${callsMs.length} calls, ${failures[0]}`)
  }
  await simulation.complete('all calls have ended', Promise.all(calls), RELEASE_TIMEOUT_MS)
  // The last worker of each site keeps a link to the first one of the next, as its neighbour.
  const idle = Math.ceil(workers.length / SITE_NODES)
  const isIdle = (): boolean => relayed.size <= 2 * idle
  await simulation.runUntil('the links are released', isIdle, RELEASE_TIMEOUT_MS)
  assert(failures.length === 0, `${failures[0]}`)
  return { callsMs, links: { peak: Math.ceil(peakEnds / 2), idle } }
}

function choosePairs(
  network: SimulatedNetwork,
  workers: readonly Worker[],
  { rng, count }: { readonly rng: Rng; readonly count: number },
): (readonly [Worker, Worker])[] {
  const pairs = workers.flatMap((first, index) =>
    workers
      .slice(index + 1)
      .filter(({ ip }) => network.isBlocked(first.ip, ip))
      .map((second) => [first, second] as const),
  )
  const shuffled = pairs.map((pair) => ({ pair, key: rng.fraction() }))
  return shuffled
    .toSorted((a, b) => a.key - b.key)
    .slice(0, count)
    .map(({ pair }) => pair)
}
