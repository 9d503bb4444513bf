/**
 * The standby's side of a pair's copies, for one turn. It decides what its partner may do here.
 *
 * It accepts a session only in the same turn, for its own task's volumes, and if any writes that
 * the copy lacks will be kept. That includes the writes of a failed attempt to take over, because a
 * task without traffic may still have acknowledged messages from a queue. A job that still runs on
 * a deposed primary is not stopped, and delays the copy.
 */
import type { PairCopy } from '../../../agent/standby/interfaces.ts'
import { wallTimeText } from '../../../base/clock.ts'
import { SwarmError, isSwarmError, preconditionError } from '../../../base/errors.ts'
import { includes, type VolumeVersion } from '../../../store/specs/volume-version.ts'
import { EXTRA_WAIT_MAX_MS } from '../../../store/takeover-rule.ts'
import type { CopyHistory } from '../incoming-volume.ts'
import type { Message, PairRequest, SessionRequest } from '../messages.ts'
import { PAIR_METHOD, VOLUMES_MAX } from '../methods.ts'
import type { NodeCopies } from '../node-copies.ts'
import { COMMON_COPY_LABEL, KEPT_LABEL, TAKEOVER_LABEL, takeoverOf } from './kept-labels.ts'
import { reclaimForCopy } from './kept-volumes.ts'
import type { PairComponents, PairData } from './pair-data.ts'
import { PairSource } from './pair-source.ts'
import { snapshotIdOf } from './snapshot-id.ts'

/** Keeps the command in an error from being cut off. */
const KEPT_NAMES_MAX = 5

type Body<Type = string> = Extract<PairRequest['body'], { type: Type }>

export class StandbySide {
  readonly #components: PairComponents
  readonly #data: PairData
  readonly #turn: number
  /** Keeps the pair's sessions apart from those that the partner opens as a manager. */
  readonly #owner: string
  #copies: NodeCopies | undefined
  /** The last offer that was accepted. */
  #offer: Body<'offer'> | undefined
  #failure: Body<'failure'> | undefined
  #ownWrites: PairCopy['ownWrites'] = 'unchecked'
  #absentSinceMs: number | undefined
  /** Summarises the inputs that call for another pass. */
  #situation = ''

  constructor(components: PairComponents, data: PairData) {
    this.#components = components
    this.#data = data
    this.#turn = data.local.turn
    this.#owner = `pair ${data.local.pair.id}`
  }

  get copy(): PairCopy {
    const data = this.#data
    const { verdict, activity, pair } = data.local
    const found = data.fixedState() ?? data.stateOf(data.names)
    const isTrying = verdict === 'run' || activity === 'starting' || activity === 'running'
    // The limit applies to the age at which the primary was lost, so the waits do not count.
    const nowMs = this.#components.clock.monotonicMs()
    const absentMs = nowMs - (this.#absentSinceMs ?? nowMs)
    const graceMs = Math.min(absentMs, pair.delayMs + EXTRA_WAIT_MAX_MS)
    const { state, error } = isTrying ? found : data.withAgeLimit(found, graceMs)
    const { takenMs, takenMonotonicMs } = state === 'missing' ? {} : data
    const { error: failure, refused } = this.#failure ?? {}
    const isOld = takenMs !== undefined && data.isOld(graceMs)
    const versions = data.names.map((name) => this.#copiedVersion(name))
    const copyId = snapshotIdOf(versions)
    const branch = { copyId, isOld, ownWrites: this.#ownWrites, keptAs: data.keptAs }
    return { state, takenMs, takenMonotonicMs, error: failure ?? error, refused, ...branch }
  }

  /** Returns whether a pass is needed. */
  onChange(): boolean {
    const { verdict, task, partner, isPartnerServing, isStopped } = this.#data.local
    if (verdict !== 'stand-by') this.interrupt()
    const isPresent = partner ? partner.activity !== 'stuck' : isPartnerServing === true
    if (isPresent) this.#absentSinceMs = undefined
    else this.#absentSinceMs ??= this.#components.clock.monotonicMs()
    const before = this.#situation
    // Removing a kept volume may make room for a copy.
    const { state, keptAs } = this.copy
    this.#situation = [verdict, task?.id, partner?.turn, state, keptAs?.length, isStopped].join()
    return before !== this.#situation
  }

  /** Aborts any incoming copy, without waiting for it. It installs nothing from now on. */
  interrupt(): void {
    this.#copies?.closeSessionsOf(this.#owner)
  }

  /** Checks the disk, and asks for a copy if anything is wrong with this one. */
  async pass(signal: AbortSignal): Promise<void> {
    const { mesh, log } = this.#components
    await this.#maybeCheckWrites(signal)
    if (this.#data.local.verdict !== 'stand-by' || this.#data.fixedState() !== undefined) return
    await this.#data.refresh('verify')
    const { pair, partner, partnerNodeId } = this.#data.local
    if (partner === undefined || this.copy.error === undefined) return
    const request = { pairId: pair.id, turn: this.#turn, body: { type: 'ask' } } as const
    try {
      await mesh.request(partnerNodeId, PAIR_METHOD, request, { signal })
    } catch (error) {
      // A primary that is starting or reconnecting makes a copy without being asked.
      if (!isSwarmError(error)) throw error
      log.debug({ pair: pair.id, err: error }, 'could not ask for a copy')
    }
  }

  /** @throws PERMISSION_DENIED, FAILED_PRECONDITION, or the error of a step */
  async onRequest(body: Body): Promise<unknown> {
    if (body.type === 'failure') return void (this.#failure = body)
    this.#assertStandingBy()
    if (body.type === 'offer') return await this.#onOffer(body)
    if (body.type === 'session') return await this.#onSession(body.request)
    if (body.type === 'confirm') return await this.#onConfirm(body)
    throw preconditionError('it is not the primary')
  }

  /** Compares a deposed primary's volumes with the last copy, while the takeover rule waits. */
  async #maybeCheckWrites(signal: AbortSignal): Promise<void> {
    const data = this.#data
    const { verdict, partner, isStopped } = data.local
    const isAwaited = verdict === 'await-partner' && partner !== undefined && isStopped
    if (!isAwaited || this.#ownWrites !== 'unchecked' || data.fixedState() !== undefined) return
    const source = new PairSource(this.#components, data)
    let isUnchanged = false
    try {
      for (const name of data.names) {
        const recorded = data.recorded(name)
        if (recorded === undefined || !(await source.equals(recorded, signal))) return
      }
      isUnchanged = true
    } finally {
      this.#ownWrites = isUnchanged ? 'none' : undefined
    }
  }

  async #onOffer(offer: Body<'offer'>): Promise<Message<'standbyState'>> {
    this.#assertReadable(offer)
    this.#offer = offer
    await this.#data.refresh('verify')
    return this.#describe()
  }

  async #onSession(request: SessionRequest): Promise<unknown> {
    const data = this.#data
    const copies = (this.#copies ??= await this.#components.loadCopies())
    this.#assertStandingBy()
    this.#assertReadable(this.#offer)
    if (!this.#allows(request)) {
      const message = "a partner may only update the copies of its pair's volumes"
      throw new SwarmError('PERMISSION_DENIED', message)
    }
    // A primary that has restarted leaves a session behind, which holds the volumes' locks.
    if (request.type === 'start' && request.step.type === 'receive') this.interrupt()
    try {
      return await copies.onRequest(request, this.#owner, this.#history())
    } catch (cause) {
      if (!isSwarmError(cause, 'STORAGE_FULL') || data.keptAs.length === 0) throw cause
      const command = `skein volume rm ${data.keptAs.slice(0, KEPT_NAMES_MAX).join(' ')}`
      const advice = `recover any kept data that you need, then run \`${command}\` on that node`
      throw new SwarmError('STORAGE_FULL', `${cause.message}; ${advice}`, { cause })
    }
  }

  #history(): CopyHistory {
    const data = this.#data
    const { takenMs, kept } = data
    return {
      snapshots: data.record?.volumes ?? [],
      keptLabel: KEPT_LABEL,
      otherLabels: takenMs === undefined ? {} : { [COMMON_COPY_LABEL]: wallTimeText(takenMs) },
      takeoverLabels: { [TAKEOVER_LABEL]: String(Math.max(0, ...kept.map(takeoverOf)) + 1) },
      reclaim: (need, signal) => reclaimForCopy(this.#components, data, need, signal),
    }
  }

  async #onConfirm({ volumes, ...timing }: Body<'confirm'>): Promise<Message<'standbyState'>> {
    const data = this.#data
    await data.refresh('ensure')
    this.#assertStandingBy()
    for (const { name, version } of volumes) {
      const found = this.#copiedVersion(name)
      if (found === undefined || !includes(found, version))
        throw preconditionError(`volume ${name} has changed since it was copied`)
    }
    const copied = volumes.map((volume) => ({ ...volume, hasFiles: data.hasFiles(volume.name) }))
    await data.onCopied(this.#turn, copied, timing)
    this.#failure = undefined
    return this.#describe()
  }

  #allows(request: SessionRequest): boolean {
    if (request.type !== 'start') return request.type !== 'inspect'
    const { step } = request
    if (step.type !== 'receive') return step.type !== 'send'
    const { names, local } = this.#data
    const isForPair = step.volumes.every((name) => names.includes(name))
    return isForPair && step.existing === 'keep' && step.fromNodeId === local.partnerNodeId
  }

  /** Returns undefined unless the volume is an unchanged copy. */
  #copiedVersion(name: string): VolumeVersion | undefined {
    const report = this.#components.volumes.identities.reports.get(name)
    return this.#data.names.includes(name) && report?.state === 'copy' ? report.version : undefined
  }

  #describe(): Message<'standbyState'> {
    const data = this.#data
    const { names, record } = data
    const held = (record?.turn === this.#turn ? record.volumes : []).filter(({ name }) => {
      return data.lossOf(name) === undefined
    })
    const unchanged = held.filter(({ name, version }) => {
      const found = this.#copiedVersion(name)
      return found !== undefined && includes(version, found)
    })
    return {
      state: data.stateOf(names).state,
      wanted: [...names],
      held,
      unchanged: unchanged.map(({ name }) => name),
      allowsStretching: true,
      keptAs: data.keptAs.slice(-VOLUMES_MAX),
    }
  }

  #assertStandingBy(): void {
    const { local, mountError } = this.#data
    if (mountError !== undefined) throw preconditionError(mountError)
    if (local.turn !== this.#turn || local.verdict !== 'stand-by' || !local.isStopped)
      throw new SwarmError('UNAVAILABLE', 'it is not standing by yet')
  }

  /** An image may be unable to read the data that a later one has written. */
  #assertReadable(offer: Body<'offer'> | undefined): void {
    const { task } = this.#data.local
    if (task === undefined || offer === undefined)
      throw new SwarmError('UNAVAILABLE', 'it is not ready for a copy yet')
    if (offer.image === task.spec.ContainerSpec.Image || offer.specVersion <= task.specVersion)
      return
    throw preconditionError('its task has an older image; copies resume when it has been updated')
  }
}
