/**
 * Computes the next membership from the current one and a list of changes. The input tracker is
 * never mutated, and an unsafe change returns a reason instead of a tracker.
 *
 * Invariants of every result: no voter is a learner; each member of `learnersNext` is an outgoing
 * voter and not yet a learner; only a joint configuration has `learnersNext` or `autoLeave`; there
 * is at least one voter. Source: etcd-io/raft `confchange/confchange.go`, `confchange/restore.go`;
 * Ongaro §4.3.
 */
import { assert } from '../../base/assert.ts'
import type { ConfChange, ConfChangeSingle, ConfState, Index, PeerId } from '../log/entry.ts'
import { NO_PEER } from '../log/entry.ts'
import type { Progress } from './progress.ts'
import { JointConfig, MajorityConfig } from './quorum.ts'
import { Tracker } from './tracker.ts'

/** The new tracker, or the reason why the change was rejected. */
export type ChangeResult =
  | { readonly ok: true; readonly tracker: Tracker }
  | { readonly ok: false; readonly reason: string }

/** A membership being edited. */
interface Draft {
  readonly incoming: Set<PeerId>
  readonly outgoing: Set<PeerId>
  readonly learners: Set<PeerId>
  readonly learnersNext: Set<PeerId>
  readonly progress: Map<PeerId, Progress>
  autoLeave: boolean
}

const reject = (reason: string): ChangeResult => ({ ok: false, reason })

/** Applies changes to a membership. New members are first probed at `lastIndex`. */
export class ConfChanger {
  readonly #tracker: Tracker
  readonly #lastIndex: Index

  constructor(tracker: Tracker, lastIndex: Index) {
    this.#tracker = tracker
    this.#lastIndex = lastIndex
  }

  /** Applies a change using the transition that it requests. */
  change(change: ConfChange): ChangeResult {
    if (leavesJoint(change)) return this.leaveJoint()
    if (change.transition === 'auto' && change.changes.length === 1)
      return this.simple(change.changes)
    return this.enterJoint(change.transition !== 'explicit', change.changes)
  }

  /**
   * Enters a joint configuration that combines the current voters with the voters after `changes`.
   */
  enterJoint(autoLeave: boolean, changes: readonly ConfChangeSingle[]): ChangeResult {
    const draft = this.#draft()
    if (draft.outgoing.size > 0) return reject('config is already joint')
    if (draft.incoming.size === 0) return reject("can't make a zero-voter config joint")
    for (const id of draft.incoming) draft.outgoing.add(id)
    if (!this.#apply(draft, changes)) return reject('removed all voters')
    draft.autoLeave = autoLeave
    return this.#finish(draft)
  }

  /** Leaves the joint configuration, keeping its incoming half. */
  leaveJoint(): ChangeResult {
    const draft = this.#draft()
    if (draft.outgoing.size === 0) return reject("can't leave a non-joint config")
    for (const id of draft.learnersNext) {
      draft.learners.add(id)
      const progress = draft.progress.get(id)
      if (progress !== undefined) progress.isLearner = true
    }
    draft.learnersNext.clear()
    for (const id of draft.outgoing) {
      if (!draft.incoming.has(id) && !draft.learners.has(id)) draft.progress.delete(id)
    }
    draft.outgoing.clear()
    draft.autoLeave = false
    return this.#finish(draft)
  }

  /** Changes at most one voter, without a joint configuration. */
  simple(changes: readonly ConfChangeSingle[]): ChangeResult {
    const draft = this.#draft()
    if (draft.outgoing.size > 0) return reject("can't apply simple config change in joint config")
    const before = new Set(draft.incoming)
    if (!this.#apply(draft, changes)) return reject('removed all voters')
    if (before.symmetricDifference(draft.incoming).size > 1)
      return reject('more than one voter changed without entering joint config')
    return this.#finish(draft)
  }

  #draft(): Draft {
    const { voters, learners, learnersNext, autoLeave } = this.#tracker.membership
    const progress = new Map<PeerId, Progress>()
    for (const [id, value] of this.#tracker.entries()) progress.set(id, value.clone())
    return {
      incoming: new Set(voters.incoming.ids),
      outgoing: new Set(voters.outgoing.ids),
      learners: new Set(learners),
      learnersNext: new Set(learnersNext),
      progress,
      autoLeave,
    }
  }

  /** Applies the changes to `draft`. Returns false if no voter is left. */
  #apply(draft: Draft, changes: readonly ConfChangeSingle[]): boolean {
    for (const { type: kind, peer } of changes) {
      if (peer === NO_PEER) continue
      switch (kind) {
        case 'addVoter':
          this.#makeVoter(draft, peer)
          break
        case 'addLearner':
          this.#makeLearner(draft, peer)
          break
        case 'remove':
          remove(draft, peer)
          break
        case 'update':
          break
        default:
          kind satisfies never
      }
    }
    return draft.incoming.size > 0
  }

  #makeVoter(draft: Draft, peer: PeerId): void {
    const progress = draft.progress.get(peer)
    if (progress === undefined) draft.progress.set(peer, this.#newProgress(false))
    else progress.isLearner = false
    draft.learners.delete(peer)
    draft.learnersNext.delete(peer)
    draft.incoming.add(peer)
  }

  #makeLearner(draft: Draft, peer: PeerId): void {
    const progress = draft.progress.get(peer)
    if (progress === undefined) {
      draft.progress.set(peer, this.#newProgress(true))
      draft.learners.add(peer)
      return
    }
    if (progress.isLearner) return
    remove(draft, peer)
    draft.progress.set(peer, progress)
    if (draft.outgoing.has(peer)) {
      draft.learnersNext.add(peer)
    } else {
      progress.isLearner = true
      draft.learners.add(peer)
    }
  }

  /**
   * Creates the progress of a new member. It starts as active, so that a quorum check cannot fail
   * before the member has had a chance to respond.
   */
  #newProgress(isLearner: boolean): Progress {
    const progress = this.#tracker.newProgress(Math.max(this.#lastIndex, 1), isLearner)
    progress.recentActive = true
    return progress
  }

  #finish(draft: Draft): ChangeResult {
    assertInvariants(draft)
    const voters = new JointConfig(
      new MajorityConfig(draft.incoming),
      new MajorityConfig(draft.outgoing),
    )
    const { learners, learnersNext, autoLeave } = draft
    const membership = { voters, learners, learnersNext, autoLeave }
    return {
      ok: true,
      tracker: new Tracker(this.#tracker.limits, membership, draft.progress),
    }
  }
}

/** Whether `change` leaves a joint configuration. */
export function leavesJoint(change: ConfChange): boolean {
  return change.changes.length === 0
}

/** Returns a function that builds a change of `type` for a peer. */
function changeFor(type: ConfChangeSingle['type']): (peer: PeerId) => ConfChangeSingle {
  return (peer) => ({ type, peer })
}

/** Builds a tracker for `conf` by applying valid changes to an empty tracker. */
export function restoreTracker(empty: Tracker, conf: ConfState, lastIndex: Index): Tracker {
  const voters = conf.voters.map(changeFor('addVoter'))
  const learners = [...conf.learners, ...conf.learnersNext].map(changeFor('addLearner'))
  const joint = conf.votersOutgoing.length > 0
  let tracker = empty
  for (const change of joint ? conf.votersOutgoing.map(changeFor('addVoter')) : voters) {
    tracker = expectOk(new ConfChanger(tracker, lastIndex).simple([change]))
  }
  if (!joint) {
    // Every change copies the tracker, so the learners, which may be many, are added together.
    if (learners.length === 0) return tracker
    return expectOk(new ConfChanger(tracker, lastIndex).simple(learners))
  }
  const incoming = [...conf.votersOutgoing.map(changeFor('remove')), ...voters, ...learners]
  return expectOk(new ConfChanger(tracker, lastIndex).enterJoint(conf.autoLeave, incoming))
}

function expectOk(result: ChangeResult): Tracker {
  assert(result.ok, `a stored configuration is invalid${result.ok ? '' : `: ${result.reason}`}`)
  return result.tracker
}

function remove(draft: Draft, peer: PeerId): void {
  if (!draft.progress.has(peer)) return
  draft.incoming.delete(peer)
  draft.learners.delete(peer)
  draft.learnersNext.delete(peer)
  if (!draft.outgoing.has(peer)) draft.progress.delete(peer)
}

function assertInvariants(draft: Draft): void {
  const { incoming, outgoing, learners, learnersNext, progress } = draft
  for (const id of [...incoming, ...outgoing, ...learners, ...learnersNext])
    assert(progress.has(id), `member ${id} has no progress`)
  for (const id of learnersNext) {
    assert(outgoing.has(id), `${id} is in learnersNext but not an outgoing voter`)
    assert(progress.get(id)?.isLearner === false, `${id} is in learnersNext but already a learner`)
  }
  for (const id of learners) {
    assert(!outgoing.has(id) && !incoming.has(id), `${id} is both voter and learner`)
    assert(progress.get(id)?.isLearner === true, `${id} is a learner but not marked as one`)
  }
  if (outgoing.size === 0)
    assert(learnersNext.size === 0 && !draft.autoLeave, 'a non-joint configuration has joint state')
}
