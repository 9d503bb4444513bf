/**
 * Keeps this node's record up to date. If its description or addresses differ from the replicated
 * ones (after the first start, an upgrade, a new address, a change of runtime or a disk that
 * fills up), it proposes the new values. It checks when the record changes, when the host's
 * addresses change, and periodically. It writes nothing while the values are equal, so an idle
 * cluster stays idle.
 */
import { isDeepStrictEqual } from 'node:util'
import { delay, type Clock, type Timer } from '../base/clock.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { Node, NodeDescription } from '../store/tables/nodes.ts'
import { truncateReportText } from '../store/report-limits.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import { LatestTask } from '../base/latest-task.ts'

/** Delay before a rejected or unanswered report is retried. */
const RETRY_MS = 1_000

/** Interval between periodic checks of the host. */
const POLL_INTERVAL_MS = 60_000

/** Subscribes `listener` to changes of the host. Returns a function that unsubscribes it. */
export type OnHostChange = (listener: () => void) => () => void

interface Components {
  readonly store: StoreView
  readonly proposer: Proposer
  /** Receives the stored description, for conditions that depend on their previous state. */
  readonly describe: (stored: NodeDescription) => NodeDescription
  readonly onHostChange?: OnHostChange
  readonly clock: Clock
  readonly log: Logger
}

interface Identity {
  readonly nodeId: string
  /** Returns the addresses at which peers can reach this node, given its current record. */
  readonly reachedAt: (node: Node) => Pick<Node, 'addresses' | 'advertiseHost'>
}

export class SelfReport {
  readonly #components: Components
  readonly #identity: Identity
  readonly #unsubscribers: readonly (() => void)[]
  readonly #stop = new AbortController()
  readonly #reportTask: LatestTask<'report'>
  #timer: Timer | undefined

  constructor(components: Components, identity: Identity) {
    this.#components = components
    this.#identity = identity
    this.#reportTask = new LatestTask<'report'>(
      () => this.#report(),
      (error) => {
        if (this.#stop.signal.aborted) return
        components.log.error({ err: error }, "could not report this node's description")
      },
    )
    const unsubscribeCommits = components.store.onCommit((commit) => {
      const isRelevant =
        commit.type === 'restored' || commit.changes.some((change) => change.id === identity.nodeId)
      if (isRelevant) this.#reportTask.request('report')
    })
    const unsubscribeHost = components.onHostChange?.(() => this.#reportTask.request('report'))
    this.#unsubscribers =
      unsubscribeHost === undefined ? [unsubscribeCommits] : [unsubscribeCommits, unsubscribeHost]
    this.#reportTask.request('report')
    this.#schedulePoll()
  }

  async stop(): Promise<void> {
    for (const unsubscribe of this.#unsubscribers) unsubscribe()
    this.#timer?.cancel()
    this.#stop.abort(new SwarmError('SHUTTING_DOWN', 'self report: node is stopping'))
    await this.#reportTask.settled()
  }

  #schedulePoll(): void {
    this.#timer = this.#components.clock.after(POLL_INTERVAL_MS, () => {
      this.#reportTask.request('report')
      this.#schedulePoll()
    })
  }

  async #report(): Promise<void> {
    const { proposer, clock, log } = this.#components
    while (!this.#stop.signal.aborted) {
      const action = this.#pendingUpdate()
      if (action === undefined) return
      try {
        await proposer.propose([action], { signal: this.#stop.signal })
      } catch (error) {
        if (!isSwarmError(error)) throw error
        log.debug({ err: error }, "cannot report this node's description to a leader yet")
        await delay(clock, RETRY_MS, this.#stop.signal)
      }
    }
  }

  #pendingUpdate() {
    const { nodeId, reachedAt } = this.#identity
    const node = this.#components.store.get('nodes', nodeId)
    if (node === undefined) return undefined
    const { addresses, advertiseHost } = reachedAt(node)
    const description = truncateReasons(this.#components.describe(node.description))
    const stored = {
      description: node.description,
      addresses: node.addresses,
      advertiseHost: node.advertiseHost,
    }
    if (isDeepStrictEqual(stored, { description, addresses, advertiseHost })) return undefined
    return { type: 'observeNode', id: nodeId, description, addresses, advertiseHost } as const
  }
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
