/** Runs this node's side of one pair's copies, and guards the pair's volumes. */
import type { LocalPair, PairCopy } from '../../../agent/standby/interfaces.ts'
import { delay } from '../../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../../base/errors.ts'
import { isRolledBackFrom, mismatchText } from '../../../control/volumes/claims.ts'
import { hostnameOf } from '../../../control/volumes/move-text.ts'
import { features } from '../../../store/features.ts'
import type { LoopHandle, Loops } from '../../../store/loops/loop.ts'
import type { PairGuard, PairVerdict } from '../../../volumes/pair-guard.ts'
import { decodeMessage, type PairRequest } from '../messages.ts'
import { PAIR_METHOD, type PairVolume, type RefreshStatus } from '../methods.ts'
import { restoreKeptBranch } from './kept-branch.ts'
import { PairData, type PairComponents } from './pair-data.ts'
import { PrimarySide } from './primary-side.ts'
import { StandbySide } from './standby-side.ts'

/** The standby answers from memory. */
const ANSWER_TIMEOUT_MS = 2_000
/** A standby that sends heartbeats but does not answer delays a start for this long. */
const ANSWER_WAIT_MS = 5_000
const ANSWER_RETRY_MS = 250

export class PairVolumes implements AsyncDisposable {
  readonly data: PairData
  readonly #components: PairComponents
  readonly #loop: LoopHandle
  #side: PrimarySide | StandbySide
  /** The volumes that this pair has marked as routine. */
  #routine: readonly string[] = []

  constructor(components: PairComponents & { readonly loops: Loops }, local: LocalPair) {
    this.#components = components
    this.data = new PairData(components, local)
    this.#side = this.#newSide()
    this.#loop = components.loops.add({
      name: 'standby copies',
      runsOn: 'all',
      load: ({ signal }) => {
        signal.addEventListener('abort', () => this.#side.interrupt())
        return { pass: () => this.#side.pass(signal) }
      },
    })
  }

  get copy(): PairCopy {
    const { copyCount: count, snapshotCount: snapshots, removal } = this.data
    return { ...this.#side.copy, count, snapshots, removal }
  }

  update(local: LocalPair): void {
    const isNewTurn = local.turn !== this.data.local.turn
    this.data.update(local)
    this.#markRoutine(local.isRoutine === true ? this.data.names : [])
    if (isNewTurn) {
      this.#side.interrupt()
      this.#side = this.#newSide()
    }
    if (this.#side.onChange()) this.#loop.wake()
  }

  async onRequest({ turn, body }: PairRequest): Promise<unknown> {
    if (turn !== this.data.local.turn)
      throw new SwarmError('UNAVAILABLE', 'the two nodes do not agree on the primary yet')
    if (this.#side instanceof StandbySide)
      return body.type === 'ask'
        ? (this.data.record?.volumes ?? [])
        : await this.#side.onRequest(body)
    if (body.type !== 'ask') throw new SwarmError('PERMISSION_DENIED', 'it is the primary')
    this.#loop.wake()
    return null
  }

  refresh(sinceMs: number): RefreshStatus {
    if (this.#side instanceof StandbySide)
      throw new SwarmError('UNAVAILABLE', 'the standby has taken over')
    return this.#side.refresh(sinceMs, () => this.#loop.wake())
  }

  /** Checks the volumes for one of the pair's own tasks. The caller holds them exclusively. */
  async beforeStart(names: readonly string[]): Promise<PairVerdict> {
    const { data } = this
    if (!data.local.isPrimary) return await this.#beforeTrial(names)
    await this.#forget(names.filter((name) => data.claimOf(name)?.choice !== undefined))
    const verified = names.filter((name) => data.recorded(name) !== undefined)
    await data.examine(verified, 'verify')
    const { store, nodeId } = this.#components
    const copied = await this.#askStandby()
    // The standby may have taken over in the meantime.
    if (!this.data.local.isPrimary) return await this.#beforeTrial(names)
    const lossOf = (name: string) => data.lossOf(name) ?? this.#rollbackOf(name, copied)
    const lost = verified.filter((name) => lossOf(name) !== undefined)
    if (lost.length > 0)
      return waitFor(`node ${hostnameOf(store, nodeId)} ${lost.map(lossOf).join(' and ')}`, lost)
    if (this.#side instanceof PrimarySide) this.#side.onStarting()
    return { type: 'paired', verified }
  }

  async examine(name: string): ReturnType<PairGuard['examine']> {
    const { data } = this
    const { isPrimary, verdict, partnerNodeId } = data.local
    const partner = `node ${hostnameOf(this.#components.store, partnerNodeId)}`
    if (!isPrimary) return { obstacle: `is only the standby of ${partner} for volume ${name}` }
    if (verdict !== 'run')
      return { obstacle: `does not know yet whether ${partner} has taken over volume ${name}` }
    if (data.recorded(name) === undefined || data.claimOf(name)?.choice !== undefined)
      return undefined
    await data.examine([name], 'ensure')
    return { obstacle: data.lossOf(name) }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#markRoutine([])
    await this.#loop[Symbol.asyncDispose]()
  }

  #markRoutine(names: readonly string[]): void {
    const { identities } = this.#components.volumes
    for (const name of [...this.#routine, ...names])
      identities.setRoutine(name, names.includes(name))
    this.#routine = names
  }

  /**
   * Returns the standby's snapshots, which the replica no longer shows. The primary never depends
   * on a standby that is silent or broken. It waits here, because a task that waits at the start
   * gate counts as stuck, which could start a takeover.
   */
  async #askStandby(): Promise<readonly PairVolume[]> {
    const { store, mesh, clock, log } = this.#components
    const endMs = clock.monotonicMs() + ANSWER_WAIT_MS
    while (this.data.local.partner !== undefined && features(store).laggingReports) {
      const { pair, turn, partnerNodeId } = this.data.local
      const request = { pairId: pair.id, turn, body: { type: 'ask' } } as const
      try {
        const options = { timeoutMs: ANSWER_TIMEOUT_MS }
        const answer = await mesh.request(partnerNodeId, PAIR_METHOD, request, options)
        return decodeMessage('snapshots', answer)
      } catch (error) {
        if (!isSwarmError(error)) throw error
        if (clock.monotonicMs() >= endMs) {
          log.warn({ pair: pair.id, err: error }, "starting without the standby's answer")
          break
        }
      }
      await delay(clock, ANSWER_RETRY_MS)
    }
    return []
  }

  /** The pair's own record cannot reveal that it was rolled back together with the volume. */
  #rollbackOf(name: string, copied: readonly PairVolume[]): string | undefined {
    const { store, volumes } = this.#components
    const known = copied.filter((volume) => volume.name === name).map(({ version }) => version)
    if (!isRolledBackFrom(known, volumes.identities.reports.get(name))) return undefined
    return mismatchText(store, name, { type: 'older' })
  }

  async #beforeTrial(names: readonly string[]): Promise<PairVerdict> {
    const { data } = this
    if (data.mountError !== undefined) return waitFor(data.mountError, names)
    const { keptVolume = '', verdict } = data.local
    if (verdict === 'run' && data.keptAs.includes(keptVolume))
      await restoreKeptBranch(this.#components.volumes, data, keptVolume)
    // Listing the files is slow, so it is done only if the task could start.
    for (const depth of ['ensure', 'verify'] as const) {
      await data.examine(names, depth)
      if (data.local.verdict !== 'run') return waitFor('its node is standing by', [])
      const { state, error = '' } = data.stateOf(names)
      const isAccepted = state === 'stale' && data.local.acceptsStale
      if (state !== 'current' && !isAccepted) return waitFor(error, names)
    }
    return { type: 'paired', verified: names }
  }

  /** An operator's choice of data overrides the pair's record. */
  async #forget(names: readonly string[]): Promise<void> {
    const { record } = this.data
    const volumes = record?.volumes.filter(({ name }) => !names.includes(name)) ?? []
    if (record === undefined || volumes.length === record.volumes.length) return
    if (this.#side instanceof PrimarySide) this.#side.onStarting()
    await this.data.save({ ...record, volumes })
  }

  #newSide(): PrimarySide | StandbySide {
    return new (this.data.local.isPrimary ? PrimarySide : StandbySide)(this.#components, this.data)
  }
}

export function waitFor(cause: string, volumes: readonly string[]): PairVerdict {
  return { type: 'wait', reason: `waiting for its data: ${cause}`, volumes }
}
