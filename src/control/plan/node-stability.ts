/**
 * Decides when a node has been available for long enough to receive replicas from automatic
 * rebalancing. The wait doubles with each recent outage, so a node behind a flapping link soon
 * stops qualifying, whatever the rhythm of its outages.
 */
import { acceptsNewTasks, type Node } from '../../store/tables/nodes.ts'

/** The wait for a node that is new, or has had one outage. */
export const NODE_STABLE_MS = 60_000

/** How long an outage counts against a node: 2 hours. */
const OUTAGE_WINDOW_MS = 2 * 60 * 60 * 1000

/** Maximum number of outages that count, which limits the wait to 64 minutes. */
const OUTAGES_MAX = 7

interface History {
  readonly availableSinceMs: number
  /** When the node's recent outages began, oldest first. */
  readonly outagesMs: readonly number[]
}

/** The comings and goings of nodes during one leadership term. */
export class NodeStability {
  /** The history of a node that has not changed since this leader started. */
  readonly #initial: History
  readonly #histories = new Map<string, History>()

  constructor(startedMs: number) {
    this.#initial = { availableSinceMs: startedMs, outagesMs: [] }
  }

  /** Records one committed change to a node. */
  onNode(before: Node | undefined, after: Node | undefined, nowMs: number): void {
    if (after === undefined) {
      if (before !== undefined) this.#histories.delete(before.id)
      return
    }
    const history = this.#histories.get(after.id) ?? this.#initial
    if (acceptsNewTasks(after) && !acceptsNewTasks(before)) {
      this.#histories.set(after.id, { ...history, availableSinceMs: nowMs })
    } else if (after.status.state === 'down' && before?.status.state === 'ready') {
      const recent = history.outagesMs.filter((atMs) => nowMs - atMs < OUTAGE_WINDOW_MS)
      const outagesMs = [...recent, nowMs].slice(-OUTAGES_MAX)
      this.#histories.set(after.id, { ...history, outagesMs })
    }
  }

  /** Returns the monotonic time from which the node is stable, if it stays available. */
  stableAtMs(nodeId: string): number {
    const { availableSinceMs, outagesMs } = this.#histories.get(nodeId) ?? this.#initial
    return availableSinceMs + NODE_STABLE_MS * 2 ** Math.max(0, outagesMs.length - 1)
  }
}
