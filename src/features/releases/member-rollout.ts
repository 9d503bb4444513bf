/**
 * Runs the rollout of a release while this node is the leader, and keeps its executables while this
 * node is a manager. No code is loaded until the swarm has a rollout.
 */
import type { Rollouts } from './interfaces.ts'
import type { RolloutJson } from './api-types.ts'
import { LatestTask } from '../../base/latest-task.ts'
import { LeaderQuery } from '../../cluster/leader-query.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { packageVersion } from '../../host/program-files.ts'
import type { RolloutComponents } from './rollout/ports.ts'
import type { RolloutLoop } from './rollout/rollout-loop.ts'
import { isRecord } from '../../store/plain-value.ts'
import { ROLLOUT_ID, digestsToKeep, isAtLeast } from '../../store/tables/release-rollout.ts'
import type { Change } from '../../store/view.ts'
import type { Lazy } from '../../base/lazy.ts'
import type { NodeReleases } from './node-releases.ts'
import type { FeatureNode } from '../../daemon/feature.ts'

type Components = Pick<RolloutComponents, 'clock' | 'random' | 'log'> & {
  readonly releases: Lazy<NodeReleases>
}

export function openRollouts(
  { base, whileMember }: FeatureNode,
  releases: Lazy<NodeReleases>,
): () => Promise<Rollouts> {
  const current = whileMember((member, running) =>
    running.use(new MemberRollout({ ...base, releases }, member)),
  )
  return async () => await current().commands()
}

class MemberRollout {
  readonly #components: Components
  readonly #member: SwarmMember
  readonly #leader: LeaderQuery<RolloutJson>
  readonly #task: LatestTask<void>
  /** Its first run indexes the executable, so neither the loop nor a shutdown waits for it. */
  readonly #keepTask: LatestTask<void>
  readonly #unsubscribers: readonly (() => void)[]
  #running: { readonly term: number; readonly loop: RolloutLoop } | undefined
  /** The digests that this node was last told to keep. */
  #kept = ''
  #isClosed = false

  constructor(components: Components, member: SwarmMember) {
    const { store, mesh, raft, nodeId } = member
    const { log } = components
    this.#components = components
    this.#member = member
    this.#leader = new LeaderQuery({ store, mesh, raft, log }, nodeId, {
      method: 'rollout.progress',
      answer: (body) => {
        if (isRecord(body) && body['recheck'] === true) this.#running?.loop.recheck()
        return this.#running?.loop.progress()
      },
      decode: (reply) =>
        isRecord(reply) && Array.isArray(reply['Nodes'])
          ? (reply as unknown as RolloutJson)
          : undefined,
    })
    this.#task = new LatestTask(
      () => this.#reconcile(),
      (error) => log.error({ err: error }, 'could not start or stop the rollout'),
    )
    this.#keepTask = new LatestTask(
      () => this.#keepExecutables(),
      (error) => {
        if (!this.#isClosed) log.error({ err: error }, 'could not keep the release')
      },
    )
    const update = (): void => {
      if (store.get('releaseRollouts', ROLLOUT_ID) === undefined) return
      this.#task.request()
      this.#keepTask.request()
    }
    this.#unsubscribers = [
      raft.onLeadership(update),
      mesh.onPeer(update),
      store.onCommit((commit) => {
        if (commit.type === 'restored' || commit.changes.some(isRelevant)) update()
      }),
    ]
    update()
  }

  async commands(): Promise<Rollouts> {
    const { ManagerRollouts } = await import('./rollout/manager-rollouts.ts')
    return new ManagerRollouts({ ...(await this.#load()), leader: this.#leader })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const unsubscribe of this.#unsubscribers) unsubscribe()
    this.#isClosed = true
    this.#task.request()
    await this.#task.settled()
  }

  async #load(): Promise<RolloutComponents> {
    const releases = await this.#components.releases.get()
    return { ...this.#components, releases, member: this.#member }
  }

  async #reconcile(): Promise<void> {
    const { raft } = this.#member
    const { term } = raft
    const leads = (): boolean => !this.#isClosed && raft.role === 'leader' && raft.term === term
    const running = this.#running
    if (running !== undefined && (!leads() || running.term !== term)) {
      this.#running = undefined
      await running.loop.stop()
    }
    if (this.#running !== undefined || !leads() || !this.#hasWork()) return
    const { RolloutLoop } = await import('./rollout/rollout-loop.ts')
    const components = await this.#load()
    if (leads()) this.#running = { term, loop: new RolloutLoop(components) }
  }

  #hasWork(): boolean {
    const { store, formats } = this.#member
    const rollout = store.get('releaseRollouts', ROLLOUT_ID)
    if (rollout === undefined) return false
    if (rollout.turn !== undefined || (rollout.unconfirmed ?? []).length > 0) return true
    if (rollout.state !== 'succeeded') return rollout.state !== 'cancelled'
    return store.list('nodes').some(({ id, description }) => {
      return !isAtLeast(description.engineVersion, rollout.version) || formats.isBehind(id)
    })
  }

  /** Any manager may be the leader when a node returns or joins. */
  async #keepExecutables(): Promise<void> {
    const { store, role } = this.#member
    const rollout = store.get('releaseRollouts', ROLLOUT_ID)
    const digests = role === 'manager' ? digestsToKeep(rollout, packageVersion()) : []
    if (this.#isClosed || digests.join() === this.#kept) return
    const releases = await this.#components.releases.get()
    await releases.keep(digests)
    this.#kept = digests.join()
  }
}

function isRelevant({ table }: Change): boolean {
  return table === 'releaseRollouts' || table === 'nodes'
}
