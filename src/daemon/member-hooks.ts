/** Runs parts of the daemon for as long as this node is a swarm member. */
import { SwarmError } from '../base/errors.ts'
import type { SwarmMember } from '../cluster/member.ts'
import type { Agent } from '../agent/agent.ts'
import type { TaskHook } from '../agent/task-hooks.ts'

/** Everything that is added to `running` is disposed of before the agent stops. */
type MemberHook<T> = (member: SwarmMember, running: AsyncDisposableStack, agent: () => Agent) => T

/** A task hook that lasts for one membership. */
export interface MemberTaskHook extends TaskHook {
  /** Runs once the agent has adopted the tasks of an earlier daemon. */
  resume?(): Promise<void>
  /** Runs while the agent stops or, if the node is leaving, once its tasks have been removed. */
  close?(): Promise<void>
}

export class MemberHooks {
  readonly #hooks: MemberHook<void>[] = []
  readonly #taskHookFactories: MemberHook<MemberTaskHook>[] = []
  readonly #leaveHooks: (() => Promise<void>)[] = []
  #running = new AsyncDisposableStack()

  /**
   * Calls `hook` at the start of every membership, after the agent has started and before other
   * nodes can call this one. This is the place to serve mesh methods and to add loops.
   * @returns a function that gives the hook's current result, or throws NOT_SWARM_MEMBER
   */
  readonly whileMember = <T>(hook: MemberHook<T>): (() => T) => {
    let current: { readonly result: T } | undefined
    this.#hooks.push((member, running, agent) => {
      running.defer(() => void (current = undefined))
      current = { result: hook(member, running, agent) }
    })
    return () => {
      if (current !== undefined) return current.result
      throw new SwarmError('NOT_SWARM_MEMBER', 'this node is not part of a swarm')
    }
  }

  /**
   * Like `whileMember`, but `create` runs before the agent exists, and its result takes part in
   * starting every task, after the policy has admitted it.
   * @returns a function that gives the current hook, or undefined outside a swarm
   */
  readonly addTaskHook = <T extends MemberTaskHook>(
    create: MemberHook<T>,
  ): (() => T | undefined) => {
    let current: T | undefined
    this.#taskHookFactories.push((member, running, agent) => {
      running.defer(() => void (current = undefined))
      current = create(member, running, agent)
      return current
    })
    return () => current
  }

  /**
   * Calls `hook` when the node leaves its swarm, even if the membership could not be resumed, and
   * when the daemon starts outside a swarm.
   */
  onLeave(hook: () => Promise<void>): void {
    this.#leaveHooks.push(hook)
  }

  async leave(): Promise<void> {
    for (const hook of this.#leaveHooks) await hook()
  }

  /** Begins a membership, and returns its task hooks. */
  prepare(member: SwarmMember, agent: () => Agent): readonly MemberTaskHook[] {
    this.#running = new AsyncDisposableStack()
    return this.#taskHookFactories.map((create) => create(member, this.#running, agent))
  }

  start(member: SwarmMember, agent: Agent): void {
    for (const hook of this.#hooks) hook(member, this.#running, () => agent)
  }

  async stop(): Promise<void> {
    await this.#running.disposeAsync()
  }
}
