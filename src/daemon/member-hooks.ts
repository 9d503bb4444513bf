/** Runs parts of the daemon for as long as this node is a swarm member. */
import { SwarmError } from '../base/errors.ts'
import type { SwarmMember } from '../cluster/member.ts'

/** Everything that is added to `running` is disposed of before the member closes. */
type MemberHook<T> = (member: SwarmMember, running: AsyncDisposableStack) => T

export class MemberHooks {
  readonly #hooks: MemberHook<void>[] = []
  #running: AsyncDisposableStack | undefined

  /**
   * Calls `hook` at the start of every membership, after the agent has started and before other
   * nodes can call this one. This is the place to serve mesh methods and to add loops.
   * @returns a function that gives the hook's current result, or throws NOT_SWARM_MEMBER
   */
  readonly whileMember = <T>(hook: MemberHook<T>): (() => T) => {
    let current: { readonly result: T } | undefined
    this.#hooks.push((member, running) => {
      running.defer(() => void (current = undefined))
      current = { result: hook(member, running) }
    })
    return () => {
      if (current !== undefined) return current.result
      throw new SwarmError('NOT_SWARM_MEMBER', 'this node is not part of a swarm')
    }
  }

  start(member: SwarmMember): void {
    this.#running = new AsyncDisposableStack()
    for (const hook of this.#hooks) hook(member, this.#running)
  }

  async stop(): Promise<void> {
    await this.#running?.disposeAsync()
  }
}
