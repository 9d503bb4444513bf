/**
 * The final phase of some runs. All nodes crash in the middle of writes, and all disks but one are
 * lost. The operators force the survivor to continue alone (`Raft.recover`), possibly more than
 * once, because the machine may die during recovery. Then a new machine joins.
 *
 * The survivor is the member with the most up-to-date log (by term, then by index), which is the
 * one that operators are told to choose. Every other member would have voted for it, so it holds
 * everything that was ever committed (leader completeness) and the usual invariants apply: no
 * acknowledged write is lost, no rejected write appears and no read is stale. Entries that only its
 * log held count as committed from then on.
 */
import { errorText } from '../../../base/errors.ts'
import type { Server } from '../../../runtime/interfaces.ts'
import type { Clients } from './clients.ts'
import type { Cluster } from '../cluster.ts'
import type { Rng } from '../rng.ts'
import type { SimNode } from '../environment/sim-node.ts'
import type { Verdict } from '../checks/verdict.ts'

/** Fraction of runs that end in a disaster. */
const DISASTER_PROBABILITY = 0.25
/** Probability that the machine dies during recovery. */
const RECOVERY_CRASH_PROBABILITY = 0.4
/** Maximum number of write actions started around the time of the crash. */
const WRITES_MAX = 8

interface DisasterComponents {
  readonly cluster: Cluster
  readonly clients: Clients
  readonly rng: Rng
  readonly verdict: Verdict
  readonly keys: number
  readonly timeoutMs: number
}

/** A disaster and the recovery from it. */
export class Disaster {
  readonly #components: DisasterComponents
  #isRecovered = false

  constructor(components: DisasterComponents) {
    this.#components = components
  }

  /** Decides whether this run has a disaster. */
  static shouldOccur(rng: Rng): boolean {
    return rng.chance(DISASTER_PROBABILITY)
  }

  /** Whether the survivor has been recovered and is running. */
  get isRecovered(): boolean {
    return this.#isRecovered
  }

  /** Schedules some writes and the crash of all nodes. */
  begin(): void {
    const { cluster, rng, timeoutMs } = this.#components
    for (let count = rng.integer(0, WRITES_MAX); count > 0; count -= 1) {
      cluster.schedule(rng.between(0, 0.1) * timeoutMs, () => this.#write())
    }
    cluster.schedule(rng.between(0, 0.15) * timeoutMs, () => this.#crashAll())
  }

  /** Reads every register from the survivor and adds a new machine. */
  exerciseSurvivor(): void {
    const { cluster, clients, keys } = this.#components
    const { leader } = cluster
    if (leader?.raft === undefined) return
    for (let key = 1; key <= keys; key += 1) clients.read(leader, key)
    if (cluster.isFull) return
    const node = cluster.create()
    node.start()
    leader.raft.addLearner(node.id, `at-${node.id}`).catch((error: unknown) => {
      this.#components.verdict.fail(
        'liveness',
        `cannot add a member to the survivor: ${errorText(error)}`,
      )
    })
  }

  #write(): void {
    const { cluster, clients, rng, keys } = this.#components
    const { leader } = cluster
    if (leader === undefined) return
    const key = rng.integer(1, keys)
    const common = { atMs: 0, type: 'write', target: 0, swap: false, padding: 0 } as const
    clients.write(leader, { ...common, key, count: rng.integer(1, 3) })
  }

  #crashAll(): void {
    const { cluster } = this.#components
    const members = new Set(cluster.leader?.raft?.configuration.servers.map(({ id }) => id))
    for (const node of cluster.activeNodes) node.crash()
    const candidates = cluster.activeNodes.filter(({ id }) => members.size === 0 || members.has(id))
    const [survivor] = candidates.toSorted(byMostUpToDate)
    for (const node of cluster.activeNodes) node.lost = node !== survivor
    if (survivor !== undefined) this.#recover(survivor)
  }

  #recover(survivor: SimNode): void {
    const { cluster, rng, verdict, timeoutMs } = this.#components
    const { id } = survivor
    const servers: readonly Server[] = [{ id, address: `at-${id}`, suffrage: 'voter' }]
    const attempt = survivor.recover(servers)
    const wait = async (): Promise<void> => {
      await attempt.done
      survivor.start()
      this.#isRecovered = true
    }
    wait().catch((error: unknown) => {
      verdict.fail('crash', `the recovery of ${id} failed: ${errorText(error)}`)
    })
    if (rng.chance(RECOVERY_CRASH_PROBABILITY)) {
      cluster.schedule(rng.exponential(0.002 * timeoutMs), () => {
        if (survivor.isUp) return
        attempt.kill()
        this.#recover(survivor)
      })
    }
  }
}

/** Sorts nodes with the most up-to-date log first. */
function byMostUpToDate({ disk: a }: SimNode, { disk: b }: SimNode): number {
  const [termA, termB] = [a.term(a.lastIndex) ?? 0, b.term(b.lastIndex) ?? 0]
  return termA === termB ? b.lastIndex - a.lastIndex : termB - termA
}
