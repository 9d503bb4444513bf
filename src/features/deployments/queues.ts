/**
 * Gives each stack with unfinished deployments a loop of its own, so that one stack's gate delays
 * no other stack. It also removes the records that are no longer needed.
 */
import { rejectOnAbort } from '../../base/deadline.ts'
import type { LoopBody, LoopHandle } from '../../store/loops/loop.ts'
import { isActive } from '../../store/tables/deployments.ts'
import { TRANSACTION_ACTIONS_MAX } from '../../store/transactions/transaction.ts'
import type { LeaderComponents } from './feature.ts'
import { cleanUp } from './history.ts'

export class Queues implements LoopBody {
  readonly #components: LeaderComponents
  readonly #signal: AbortSignal
  /** The loops, by the name of their stack. */
  readonly #loops = new Map<string, LoopHandle>()

  constructor(components: LeaderComponents, signal: AbortSignal) {
    this.#components = components
    this.#signal = signal
  }

  async pass(): Promise<void> {
    const { store, proposer } = this.#components
    const active = store.list('deployments').filter(({ state }) => isActive(state))
    const stacks = new Set(active.map(({ stack }) => stack))
    for (const stack of stacks) {
      if (!this.#loops.has(stack)) this.#loops.set(stack, this.#add(stack))
    }
    for (const [stack, loop] of this.#loops) {
      if (stacks.has(stack)) continue
      this.#loops.delete(stack)
      await loop[Symbol.asyncDispose]()
    }
    // The removals wake this loop again.
    const actions = cleanUp(store).slice(0, TRANSACTION_ACTIONS_MAX)
    if (actions.length > 0) await proposer.propose(actions, { signal: this.#signal })
  }

  async stop(): Promise<void> {
    await Promise.all(this.#loops.values().map(async (loop) => await loop[Symbol.asyncDispose]()))
  }

  #add(stack: string): LoopHandle {
    const { loops, listening, ...shared } = this.#components
    return loops.add({
      name: `deployment of ${stack}`,
      runsOn: 'leader',
      wakesOn: ['deployments', 'deploymentData'],
      async load({ signal }) {
        const { StackQueue } = await import('./stack-queue.ts')
        const connect = await rejectOnAbort(signal, listening)
        return new StackQueue({ ...shared, signal, connect }, stack)
      },
    })
  }
}
