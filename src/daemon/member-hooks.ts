/** Runs optional subsystems, such as alerts, for as long as this node is a swarm member. */
import type { SwarmMember } from '../cluster/member.ts'

/** Starts a subsystem. The result, if any, is disposed of before the member closes. */
export type MemberHook = (member: SwarmMember) => AsyncDisposable | undefined

export class MemberHooks {
  readonly #hooks: MemberHook[] = []
  #current: { readonly member: SwarmMember; readonly running: AsyncDisposableStack } | undefined

  /** Calls `hook` for the current member, if there is one, and for every later one. */
  add(hook: MemberHook): void {
    this.#hooks.push(hook)
    this.#current?.running.use(hook(this.#current.member))
  }

  start(member: SwarmMember): void {
    const running = new AsyncDisposableStack()
    this.#current = { member, running }
    for (const hook of this.#hooks) running.use(hook(member))
  }

  async stop(): Promise<void> {
    const current = this.#current
    this.#current = undefined
    await current?.running.disposeAsync()
  }
}
