/**
 * Raises the swarm's format (`store/format.ts`); runs on the leader. By itself it raises the format
 * to the newest one that every node is known to read. While some are away or older, an operator
 * may ask for a newer one: those nodes then take no part until they are upgraded. It needs a
 * majority of voters that are up and read the new format, or nothing could be committed afterwards,
 * and it waits while the voters change.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import type { Mesh } from '../../mesh/ports.ts'
import type { Origin } from '../../store/audit/audit-event.ts'
import { FORMAT_NEWEST, formatOf, releaseOf } from '../../store/format.ts'
import type { Proposer, RaiseFormatAction } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { FORMAT_RETRY_MAX_MS, FORMAT_RETRY_MIN_MS } from '../limits.ts'
import type { MemberFormats } from './member-formats.ts'
import type { SwarmRaft } from '../swarm-raft.ts'

const TIMERS = { backoffMinMs: FORMAT_RETRY_MIN_MS, backoffMaxMs: FORMAT_RETRY_MAX_MS }

interface Components {
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'onPeer'>
  readonly raft: Pick<SwarmRaft, 'configuration'>
  readonly proposer: Proposer
  readonly formats: Pick<MemberFormats, 'canCommit' | 'lacking'>
  /** Runs work while nobody changes Raft's membership. */
  readonly exclusive: <T>(work: () => Promise<T>) => Promise<T>
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/** The action that raises the format of the swarm `cluster`. */
export function raiseFormat(cluster: string, format: number = FORMAT_NEWEST): RaiseFormatAction {
  return { type: 'raiseFormat', cluster, format, release: releaseOf(format) }
}

/** Runs while this node leads. */
export class FormatSwitch {
  readonly #components: Components
  readonly #loop: RetryLoop
  readonly #stop = new AbortController()
  #undo: readonly (() => void)[] = []

  constructor(components: Components) {
    this.#components = components
    this.#loop = new RetryLoop(components, TIMERS, {
      isNeeded: () => this.#dueFormat() !== undefined,
      attempt: () => this.#attempt(),
    })
  }

  start(): void {
    const { store, mesh } = this.#components
    const look = (): void => this.#loop.scheduleWithin(0)
    this.#undo = [
      mesh.onPeer(look),
      store.onCommit((commit) => {
        if (commit.type === 'restored' || commit.changes.some(({ table }) => table === 'nodes')) {
          look()
        }
      }),
    ]
    look()
  }

  async stop(): Promise<void> {
    for (const undo of this.#undo) undo()
    this.#stop.abort(new SwarmError('NOT_LEADER', 'node: no longer leads'))
    this.#loop.stop()
    await this.#loop.settled()
  }

  /**
   * Raises the format to `format`, even when some nodes cannot read it. Does nothing when the swarm
   * already uses that format or a newer one.
   * @throws FAILED_PRECONDITION when too few managers could
   */
  async raise(format: number, origin?: Origin): Promise<void> {
    const { store, proposer, log, exclusive } = this.#components
    await exclusive(async () => {
      const cluster = store.cluster()
      if (cluster === undefined || formatOf(store) >= format) return
      this.#assertMajority(format)
      await proposer.propose([raiseFormat(cluster.id, format)], {
        signal: this.#stop.signal,
        origin,
      })
      log.info({ format: formatOf(store) }, 'the swarm has a new format')
    })
  }

  /** The newest format that every node reads, if the swarm does not use it yet. */
  #dueFormat(): number | undefined {
    const { store, formats } = this.#components
    for (let format = FORMAT_NEWEST; format > formatOf(store); format -= 1) {
      if (formats.lacking(format).length === 0) return format
    }
    return undefined
  }

  async #attempt(): Promise<void> {
    const format = this.#dueFormat()
    if (format === undefined) return
    try {
      await this.raise(format)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      if (this.#stop.signal.aborted) return
      this.#components.log.warn({ err: errorText(error) }, 'the format could not be raised yet')
    }
  }

  #assertMajority(format: number): void {
    const { raft, store, formats } = this.#components
    const { servers, joint } = raft.configuration
    if (joint)
      throw new SwarmError('UNAVAILABLE', 'swarm: its managers are changing; try again shortly')
    const voters = servers.filter((server) => server.suffrage === 'voter')
    const others = voters.filter((server) => !formats.canCommit(server.id, format))
    const ready = voters.length - others.length
    if (2 * ready > voters.length) return
    const names = others.map(({ id }) => store.get('nodes', id)?.description.hostname ?? id)
    const release = `Skein ${releaseOf(format)} or later`
    throw new SwarmError(
      'FAILED_PRECONDITION',
      `swarm: ${ready} of ${voters.length} managers are up and run ${release}, and a majority ` +
        `must; upgrade or start more of them: ${names.toSorted().join(', ')}`,
    )
  }
}
