/**
 * Raises the swarm's format (`store/format.ts`) on the leader. The format is raised automatically
 * to the newest one that every node is known to read. While some nodes are offline or run an older
 * release, an operator can force a newer format, and those nodes then cannot participate until they
 * are upgraded. A majority of voters must be up and able to read the new format, or nothing could
 * be committed afterwards. The switch also waits for any change of voters to finish, and for the
 * rollout of a release (`suspension.ts`).
 */
import { preconditionError, SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import type { Origin } from '../../store/audit/audit-event.ts'
import { LATEST_FORMAT, formatOf, releaseOf } from '../../store/format.ts'
import type { Loop } from '../../store/loops/loop.ts'
import type { Proposer, RaiseFormatAction } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { FORMAT_RETRY_MAX_MS, FORMAT_RETRY_MIN_MS } from '../limits.ts'
import type { MemberFormats } from './member-formats.ts'
import { assertMayRaiseFormat, mayEndSuspension, suspendingRollout } from './suspension.ts'
import type { SwarmRaft } from '../swarm-raft.ts'

interface Components {
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'onPeer'>
  readonly raft: Pick<SwarmRaft, 'configuration'>
  readonly proposer: Proposer
  readonly formats: Pick<MemberFormats, 'canCommit' | 'lacking'>
  /** Runs `work` while Raft membership changes are blocked. */
  readonly exclusive: <T>(work: () => Promise<T>) => Promise<T>
  readonly log: Logger
}

/** Returns the action that raises the format. `cluster` is the ID of the cluster object. */
export function raiseFormat(cluster: string, format: number = LATEST_FORMAT): RaiseFormatAction {
  return { type: 'raiseFormat', cluster, format, release: releaseOf(format) }
}

export function formatLoop(components: Components): Loop<FormatSwitch> {
  return {
    name: 'format upgrade',
    runsOn: 'leader',
    isCore: true,
    wakesOn: (change) => change.table === 'nodes' || mayEndSuspension(change),
    subscribe: (wake) => components.mesh.onPeer(wake),
    backoff: { minMs: FORMAT_RETRY_MIN_MS, maxMs: FORMAT_RETRY_MAX_MS },
    load: ({ signal }) => new FormatSwitch(components, signal),
  }
}

export class FormatSwitch {
  readonly #components: Components
  readonly #signal: AbortSignal

  constructor(components: Components, signal: AbortSignal) {
    this.#components = components
    this.#signal = signal
  }

  async pass(): Promise<void> {
    const format = this.#targetFormat()
    if (format !== undefined) await this.raise(format)
  }

  /**
   * Raises the format to `format`, even if some nodes cannot read it. Does nothing if the swarm
   * already uses that format or a newer one.
   * @throws FAILED_PRECONDITION if too few managers are up and can read it, or during a rollout
   */
  async raise(format: number, origin?: Origin): Promise<void> {
    const { store, proposer, log, exclusive } = this.#components
    await exclusive(async () => {
      const cluster = store.cluster()
      if (cluster === undefined || formatOf(store) >= format) return
      assertMayRaiseFormat(store, { force: true })
      this.#assertMajority(format)
      await proposer.propose([raiseFormat(cluster.id, format)], { signal: this.#signal, origin })
      log.info({ format: formatOf(store) }, 'raised the swarm format')
    })
  }

  /** Returns the newest format that every node reads, if the swarm does not use it yet. */
  #targetFormat(): number | undefined {
    const { store, formats } = this.#components
    for (let format = LATEST_FORMAT; format > formatOf(store); format -= 1) {
      if (suspendingRollout(store) !== undefined) return undefined
      if (formats.lacking(format).length === 0) return format
    }
    return undefined
  }

  #assertMajority(format: number): void {
    const { raft, store, formats } = this.#components
    const { servers, joint } = raft.configuration
    if (joint)
      throw new SwarmError(
        'UNAVAILABLE',
        'swarm: the set of managers is changing; try again shortly',
      )
    const voters = servers.filter((server) => server.suffrage === 'voter')
    const others = voters.filter((server) => !formats.canCommit(server.id, format))
    const ready = voters.length - others.length
    if (2 * ready > voters.length) return
    const names = others.map(({ id }) => store.get('nodes', id)?.description.hostname ?? id)
    const release = `Skein ${releaseOf(format)} or later`
    throw preconditionError(
      `swarm: ${ready} of ${voters.length} managers are up and run ${release}, but a majority ` +
        `is required; upgrade or start more of them: ${names.toSorted().join(', ')}`,
    )
  }
}
