/**
 * Keeps this node's record up to date. If its description or addresses differ from the replicated
 * ones (after the first start, an upgrade, a new address, a change of runtime or a disk that
 * fills up), it proposes the new values. It checks when the record changes, when the host's
 * addresses change, and periodically. It writes nothing while the values are equal, so an idle
 * cluster stays idle.
 */
import { isDeepStrictEqual } from 'node:util'
import type { LoopRunner } from '../store/loops/loop-runner.ts'
import type { Loop } from '../store/loops/loop.ts'
import type { Node, NodeDescription } from '../store/tables/nodes.ts'
import { truncateReportText } from '../store/report-limits.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'

const LOOP_NAME = 'node reports'

/** Interval between periodic checks of the host. */
const POLL_INTERVAL_MS = 60_000

/** Subscribes `listener` to changes of the host. Returns a function that unsubscribes it. */
export type OnHostChange = (listener: () => void) => () => void

interface Components {
  readonly store: StoreView
  readonly proposer: Proposer
  /** Receives the stored description, for conditions that depend on their previous state. */
  readonly describe: (stored: NodeDescription) => NodeDescription
  readonly onHostChange?: OnHostChange | undefined
  readonly loops: Pick<LoopRunner, 'failing'>
}

interface Identity {
  readonly nodeId: string
  /** Returns the addresses at which peers can reach this node, given its current record. */
  readonly reachedAt: (node: Node) => Pick<Node, 'addresses' | 'advertiseHost'>
}

export function selfReportLoop(components: Components, identity: Identity): Loop {
  return {
    name: LOOP_NAME,
    runsOn: 'all',
    isCore: true,
    wakesOn: ({ id }) => id === identity.nodeId,
    subscribe: components.onHostChange,
    backoff: { minMs: 1_000, maxMs: 1_000 },
    load: ({ signal }) => ({
      async pass() {
        const action = pendingUpdate(components, identity)
        if (action !== undefined) await components.proposer.propose([action], { signal })
        return POLL_INTERVAL_MS
      },
    }),
  }
}

/** Returns whether the record is up to date, and wakes the loop if it is not. */
export function checkReport(
  components: Components,
  identity: Identity,
  loop: { wake(): void },
): boolean {
  const isCurrent = pendingUpdate(components, identity) === undefined
  if (!isCurrent) loop.wake()
  return isCurrent
}

function pendingUpdate({ store, describe, loops }: Components, { nodeId, reachedAt }: Identity) {
  const node = store.get('nodes', nodeId)
  if (node === undefined) return undefined
  const { addresses, advertiseHost } = reachedAt(node)
  // If this report arrives, this loop is no longer failing.
  const failingLoops = loops.failing().filter(({ name }) => name !== LOOP_NAME)
  const description = {
    ...truncateReasons(describe(node.description)),
    ...(failingLoops.length > 0 && { failingLoops }),
  }
  const stored = [node.description, node.addresses, node.advertiseHost]
  if (isDeepStrictEqual(stored, [description, addresses, advertiseHost])) return undefined
  return { type: 'observeNode', id: nodeId, description, addresses, advertiseHost } as const
}

/**
 * Truncates the executor and balancer `reason` fields, which can contain arbitrary output from host
 * programs.
 */
function truncateReasons(description: NodeDescription): NodeDescription {
  const { executor, balancer } = description
  return {
    ...description,
    executor: { ...executor, reason: truncateReportText(executor.reason) },
    balancer: { ...balancer, reason: truncateReportText(balancer.reason) },
  }
}
