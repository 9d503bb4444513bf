/**
 * Decides whether the nodes of a site are in one outage. They are marked as down seconds apart and
 * return minutes apart, so the outage begins when the last one is lost, and lasts while those that
 * have returned wait for the others (`volumes/returning-nodes.ts`). It only affects what is
 * reported.
 */
import { isMetered, siteOf } from '../../store/specs/node-labels.ts'
import { SILENT_MESSAGE, STOPPED_MESSAGE, type Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'

/** A node that was lost longer than this before the rest of its site has a problem of its own. */
const SPREAD_MS = 60_000

/** Each metered link notices an outage at its own next heartbeat, up to five minutes later. */
const METERED_SPREAD_MS = SPREAD_MS + 5 * 60_000

export interface Outage {
  /** The nodes that were lost together, and are still missing. */
  readonly nodes: readonly Node[]
  /** Whether other nodes are already back. */
  readonly isEnding: boolean
}

interface Observation {
  /** The nodes that do not respond, but have not been marked as down yet. */
  readonly unreachable: ReadonlySet<string>
  readonly nowMs: number
}

/** Whether the node is down, and has given no reason that is peculiar to it. */
export function isSilent({ status: { state, message } }: Node): boolean {
  return state === 'down' && (message === SILENT_MESSAGE || message === STOPPED_MESSAGE)
}

export function lostAt({ status, meta }: Node): string {
  return status.lostAt ?? meta.updatedAt
}

export function findOutage(
  nodes: readonly Node[],
  { unreachable, nowMs }: Observation,
): Outage | undefined {
  const ready = nodes.filter(({ status }) => status.state === 'ready')
  const unconfirmed = ready.filter(({ id }) => unreachable.has(id))
  const isEnding = unconfirmed.length < ready.length
  const awaited = awaitedNodes(nodes)
  if (awaited.length > 0) return { nodes: [...awaited, ...unconfirmed], isEnding }
  if (isEnding) return undefined
  const lastMs = unconfirmed.length > 0 ? nowMs : lastLossMs(nodes.filter(isSilent))
  const lost = [...lostAround(nodes, lastMs), ...unconfirmed]
  return lost.length === 0 ? undefined : { nodes: lost, isEnding }
}

/** Returns the `lostAt` of a node that goes down. A relapse belongs to the site's open outage. */
export function timeOfLoss(store: StoreView, node: Node, now: string): string {
  const isRelapse =
    node.status.isReturning === true &&
    awaitedNodes(store.list('nodes').filter((other) => siteOf(other) === siteOf(node))).length > 0
  return isRelapse ? lostAt(node) : now
}

/** If all the ready nodes have just returned, returns those that were lost with them. */
function awaitedNodes(nodes: readonly Node[]): Node[] {
  const ready = nodes.filter(({ status }) => status.state === 'ready')
  const haveReturned = ready.every(({ status }) => status.isReturning && status.lostAt)
  if (ready.length === 0 || !haveReturned) return []
  const firstReturn = Math.min(...ready.map(({ status }) => status.sinceIndex ?? 0))
  const awaited = lostAround(nodes, lastLossMs(ready))
  return awaited.some(({ status }) => (status.sinceIndex ?? 0) < firstReturn) ? awaited : []
}

function lastLossMs(nodes: readonly Node[]): number {
  return Math.max(...nodes.map((node) => Date.parse(lostAt(node))))
}

function lostAround(nodes: readonly Node[], lastMs: number): Node[] {
  const earliestMs = lastMs - (nodes.some(isMetered) ? METERED_SPREAD_MS : SPREAD_MS)
  return nodes.filter((node) => isSilent(node) && Date.parse(lostAt(node)) >= earliestMs)
}
