/** Asks nodes for their sides of their pairs, on demand, and remembers the answers. */
import type { LocalControls, PairCopy } from '../../agent/standby/interfaces.ts'
import { redactError } from '../../api/access/reader-view.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { isMetered } from '../../store/specs/node-labels.ts'
import type { StoreView } from '../../store/view.ts'
import { AGE_MS_MAX, KEPT_MAX, SIDES_METHOD, TEXT_MAX, type Side } from './methods.ts'

const TIMEOUT_MS = 3_000
/** How long alerts, metrics and the dashboard reuse an answer. */
const REUSE_MS = 5_000
const METERED_REUSE_MS = 300_000

export interface SurveyComponents extends ClockAndLog {
  readonly nodeId: string
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'request'>
  readonly controls: Pick<LocalControls, 'pairs'>
  /** Whether a request is certain to fail, and is not worth waiting for. */
  readonly isUnreachable: (nodeId: string) => boolean
}

export interface KnownSide extends Side {
  /** The time since the answer. */
  readonly ageMs: number
  /** False if the node has stopped answering since. */
  readonly isCurrent: boolean
}

interface Contact {
  askedMs: number
  asking?: Promise<void> | undefined
  isSilent: boolean
  answer?: { readonly sides: readonly Side[]; readonly atMs: number }
}

export class SideSurvey {
  readonly #components: SurveyComponents
  readonly #contacts = new Map<string, Contact>()

  constructor(components: SurveyComponents) {
    this.#components = components
  }

  ownSides(): Side[] {
    const { controls, clock } = this.#components
    return controls.pairs().map(({ pair, turn, verdict, task, obstacle, copy, ...state }) => ({
      pairId: pair.id,
      turn,
      mayRun: verdict === 'run',
      task: task && {
        id: task.id,
        state: task.status.state,
        timestamp: task.status.timestamp,
        message: shorten(task.status.message),
        err: task.status.err && shorten(task.status.err),
        pid: task.status.container?.pid,
      },
      obstacle: obstacle && shorten(obstacle),
      copyAgeMs: shownAgeMs(copy, clock.monotonicMs()),
      copyError: copy.error && shorten(copy.error),
      pace: copy.pace,
      keptAs: (copy.keptAs ?? []).slice(-KEPT_MAX),
      removal: copy.removal && shorten(copy.removal),
      isCopyOld: copy.isOld,
      isBooting: state.isBooting === true && copy.state === 'current',
      isPartnerServing: state.isPartnerServing,
      rollback: state.rollback && {
        ...state.rollback,
        keptAs: state.rollback.keptAs?.slice(-KEPT_MAX),
      },
    }))
  }

  sideOf(pairId: string, nodeId: string): KnownSide | undefined {
    const nowMs = this.#components.clock.monotonicMs()
    const answer =
      nodeId === this.#components.nodeId
        ? { sides: this.ownSides(), atMs: nowMs }
        : this.#contacts.get(nodeId)?.answer
    const side = answer?.sides.find((each) => each.pairId === pairId)
    return (
      answer && side && { ...side, ageMs: nowMs - answer.atMs, isCurrent: !this.isSilent(nodeId) }
    )
  }

  isSilent(nodeId: string): boolean {
    if (nodeId === this.#components.nodeId) return false
    return this.#contacts.get(nodeId)?.isSilent === true || this.#components.isUnreachable(nodeId)
  }

  /** Makes the next refresh ask the node again. */
  expire(nodeId: string): void {
    const contact = this.#contacts.get(nodeId)
    if (contact !== undefined) contact.askedMs = -Infinity
  }

  /** Forgets the nodes that are not in `nodeIds`. */
  async refresh(nodeIds: ReadonlySet<string>, isForced: boolean): Promise<void> {
    const { clock, nodeId: self, isUnreachable } = this.#components
    for (const id of this.#contacts.keys()) if (!nodeIds.has(id)) this.#contacts.delete(id)
    const others = [...nodeIds].filter((id) => id !== self && !isUnreachable(id))
    const asking = others.map(async (id) => {
      const contact = this.#contacts.get(id) ?? { askedMs: -Infinity, isSilent: false }
      this.#contacts.set(id, contact)
      const reuseMs = !contact.isSilent && this.#costsMoney(id) ? METERED_REUSE_MS : REUSE_MS
      if (!isForced && clock.monotonicMs() - contact.askedMs < reuseMs) return
      contact.asking ??= this.#ask(id, contact).finally(() => (contact.asking = undefined))
      await contact.asking
    })
    await Promise.all(asking)
  }

  #costsMoney(peerId: string): boolean {
    const { store, nodeId } = this.#components
    return [nodeId, peerId].flatMap((id) => store.get('nodes', id) ?? []).some(isMetered)
  }

  async #ask(nodeId: string, contact: Contact): Promise<void> {
    const { mesh, clock, log } = this.#components
    try {
      const sides = await mesh.request(nodeId, SIDES_METHOD, undefined, { timeoutMs: TIMEOUT_MS })
      contact.answer = { sides, atMs: clock.monotonicMs() }
      contact.isSilent = false
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ err: error, node: nodeId }, 'a node did not describe its standbys')
      contact.isSilent = true
    }
    contact.askedMs = clock.monotonicMs()
  }
}

function shorten(text: string): string {
  return redactError(text).slice(0, TEXT_MAX).toWellFormed()
}

/** The wall clock cannot tell the age, because a machine may boot with the same date every time. */
function shownAgeMs({ takenMonotonicMs = -Infinity }: PairCopy, nowMs: number): number | undefined {
  const ageMs = Math.round(nowMs - takenMonotonicMs)
  return ageMs === Infinity ? undefined : Math.min(AGE_MS_MAX, ageMs)
}
