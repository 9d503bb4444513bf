/**
 * Drives a rollout on the leader: it asks the nodes for their state, lets the planner choose a step
 * and carries that out. Every write is conditional on the record's version, and a node is asked to
 * switch only after its attempt is committed, so two leaders cannot start two trials. The loop has
 * no timer while it has nothing to do.
 */
import type { RolloutJson } from '../api-types.ts'
import { delay } from '../../../base/clock.ts'
import { newIdentifier } from '../../../base/identifiers.ts'
import { isMajorityUp, votersOf } from '../../../cluster/roles/votes.ts'
import type { PeerState } from '../../../mesh/interfaces.ts'
import { ROLLOUT_ID, type ReleaseRollout } from '../../../store/tables/release-rollout.ts'
import type { Change, StoreView } from '../../../store/view.ts'
import { releaseProblem } from '../../../trust/tuf/releases.ts'
import { readRepository } from '../../../trust/tuf/repository.ts'
import type { Rollout } from './node-phase.ts'
import { NodeWatcher } from './node-watcher.ts'
import { afterStep, nextStep, type Situation, type Step } from './planner.ts'
import type { RolloutComponents } from './interfaces.ts'
import { rolloutJson, sortedByName, viewNodes } from './swarm-view.ts'
import type { LoopBody, LoopContext } from '../../../store/loops/loop.ts'

/** The longest and the shortest time between passes while there is work. */
const PASS_INTERVAL_MS = 500
const PASS_PAUSE_MS = 50

const TRANSFER_TIMEOUT_MS = 10_000

/** The steps that the audit log records. */
const AUDITED_STEPS: ReadonlySet<Step['type']> = new Set(['stop', 'resume', 'succeed'])

/** One instance exists per leadership term. */
export class RolloutLoop implements LoopBody {
  readonly #components: RolloutComponents
  readonly #checkTrust: typeof trustProblem
  readonly #watcher: NodeWatcher
  readonly #context: LoopContext
  readonly #unsubscribe: () => void
  /** When this leader learned of the current attempt, or first lost the link to its node. */
  #attemptSinceMs: number
  #restartedAttempt: string | undefined

  constructor(components: RolloutComponents, context: LoopContext, checkTrust = trustProblem) {
    this.#context = context
    this.#checkTrust = checkTrust
    this.#components = components
    this.#watcher = new NodeWatcher(components, () => context.requestPass())
    this.#attemptSinceMs = components.clock.monotonicMs()
    this.#unsubscribe = components.member.mesh.onPeer((peer) => this.#onPeer(peer))
  }

  progress(): RolloutJson | undefined {
    const stored = this.#stored()
    if (stored === undefined) return undefined
    const situation = this.#situation(stored)
    const step = nextStep(situation)
    const waiting = step.type === 'wait' ? step.reason : ''
    const { nodes, leaderId } = situation
    return rolloutJson(stored, sortedByName(nodes), { leaderId, waiting })
  }

  /** Asks the nodes that could not be upgraded again. */
  recheck(): void {
    const stored = this.#stored()
    for (const { id, phase } of stored ? this.#situation(stored).nodes : []) {
      if (phase === 'blocked') this.#watcher.forget(id)
    }
    this.#context.requestPass()
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    await this.#watcher.stop()
  }

  markAll(): void {
    this.#watcher.forgetAll()
  }

  onChange(change: Change): void {
    if (change.table === 'releaseRollouts') this.#onRollout(change.before, change.after)
    if (change.table !== 'nodes') return
    const { id, before, after } = change
    if (after === undefined) this.#watcher.forget(id)
    else if (before?.description.engineVersion !== after.description.engineVersion)
      this.#watcher.forgetStatus(id)
  }

  async pass(): Promise<number | undefined> {
    const stored = this.#stored()
    if (stored === undefined || isOver(stored)) return undefined
    const situation = this.#situation(stored)
    const step = nextStep(situation)
    if (step.type === 'switch') await this.#switch(stored, step)
    const followed = situation.nodes.filter((node) => this.#watcher.follow(stored, node))
    await this.#decide(stored, step)
    await delay(this.#components.clock, PASS_PAUSE_MS, this.#context.signal)
    return step.type !== 'idle' || followed.length > 0 ? PASS_INTERVAL_MS : undefined
  }

  async #switch(rollout: Rollout, { nodeId, attemptId }: Step & { type: 'switch' }): Promise<void> {
    const { member } = this.#components
    const voters = votersOf(member)
    // A link that was just cut still appears to be up, so the other voters are probed.
    const needsMajority = voters.length > 2 && voters.includes(nodeId)
    if (needsMajority && !(await isMajorityUp(member, nodeId))) return
    if (this.#context.signal.aborted || this.#stored() !== rollout) return
    this.#watcher.switchOver(rollout, nodeId, attemptId)
  }

  async #decide({ meta, ...rollout }: ReleaseRollout, step: Step): Promise<void> {
    const { member, random, log } = this.#components
    const object = afterStep(rollout, step, () => newIdentifier(random))
    if (object === undefined) return
    const { signal } = this.#context
    const origin = { user: '', command: 'swarm upgrade', nodeId: member.nodeId }
    await member.proposer.propose(
      [{ type: 'update', table: 'releaseRollouts', object, version: meta.version }],
      { signal, origin: AUDITED_STEPS.has(step.type) ? origin : undefined },
    )
    const node = 'nodeId' in step ? step.nodeId : rollout.turn?.nodeId
    const fields = { release: rollout.version, step: step.type, node }
    if (step.type === 'stop') log.warn({ ...fields, err: step.failure.reason }, 'rollout stopped')
    else log.info(fields, 'rollout advanced')
    if (step.type === 'transferLeadership') {
      await member.raft.transferLeadership(step.nodeId, { signal, timeoutMs: TRANSFER_TIMEOUT_MS })
      // Raft may name the new leader before this loop is stopped.
      await delay(this.#components.clock, PASS_INTERVAL_MS, signal)
    }
  }

  #stored(): ReleaseRollout | undefined {
    return this.#components.member.store.get('releaseRollouts', ROLLOUT_ID)
  }

  #situation(rollout: Rollout): Situation {
    const { member, clock } = this.#components
    return {
      rollout,
      nodes: viewNodes(member, rollout, (id) => this.#watcher.reportOf(id)),
      leaderId: member.nodeId,
      attemptAgeMs: clock.monotonicMs() - this.#attemptSinceMs,
      areVotersChanging: member.raft.configuration.joint,
      trustProblem: this.#checkTrust(member.store, rollout),
    }
  }

  #onPeer({ nodeId, reachable }: PeerState): void {
    const attempt = this.#stored()?.turn
    if (attempt?.nodeId === nodeId && !reachable && this.#restartedAttempt !== attempt.attemptId) {
      this.#restartedAttempt = attempt.attemptId
      this.#attemptSinceMs = this.#components.clock.monotonicMs()
    }
    this.#watcher.forgetStatus(nodeId)
  }

  #onRollout(before: Rollout | undefined, after: Rollout | undefined): void {
    const { member, clock } = this.#components
    const isRestarted = before?.state !== 'running' && after?.state === 'running'
    if (isRestarted) this.#watcher.forgetAll()
    const [ended, begun] = [before?.turn, after?.turn]
    if (ended?.attemptId === begun?.attemptId) return
    this.#attemptSinceMs = clock.monotonicMs()
    if (begun !== undefined) this.#watcher.forgetStatus(begun.nodeId)
    if (ended !== undefined && !votersOf(member).includes(ended.nodeId))
      this.#watcher.countAttempt(ended.nodeId)
  }
}

function isOver({ state, turn, unconfirmed = [] }: Rollout): boolean {
  return state === 'cancelled' && turn === undefined && unconfirmed.length === 0
}

/** Expiry does not matter here: it was checked when the rollout began. */
function trustProblem(store: StoreView, { version, digests }: Rollout): string | undefined {
  const catalogue = readRepository(store)?.catalogue
  if (catalogue === undefined) return 'the trust repository was removed'
  return Object.entries(digests)
    .map(([architecture, digest]) => releaseProblem(catalogue, { version, architecture, digest }))
    .find((problem) => problem !== undefined)
}
