/**
 * Runs a member's loops (`loop.ts`) according to its role. A new leader first applies everything
 * that earlier leaders committed (`barrier`), so that its loops see the complete state.
 */
import type { FailingLoop } from '../tables/nodes.ts'
import type { StoreView } from '../view.ts'
import { LoopDriver, type DriverComponents } from './loop-driver.ts'
import type { Loop, LoopBody, LoopHandle, Loops } from './loop.ts'

export interface LoopRaft {
  readonly role: string
  readonly term: number
  readonly leader: string | undefined
  onLeadership(listener: () => void): () => void
  barrier(options: { readonly signal: AbortSignal }): Promise<unknown>
}

export interface RunnerComponents extends Pick<DriverComponents, 'clock' | 'random' | 'log'> {
  readonly store: StoreView
  readonly raft: LoopRaft
  /** Called when the result of `failing` changes. */
  readonly onFailingChange: () => void
}

export class LoopRunner implements Loops, AsyncDisposable {
  readonly #components: RunnerComponents
  readonly #nodeId: string
  readonly #drivers = new Set<LoopDriver<LoopBody>>()
  readonly #subscriptions = new DisposableStack()
  /** The last term in which this node passed the barrier. */
  #readyTerm: number | undefined

  constructor(components: RunnerComponents, nodeId: string) {
    const { store, raft } = components
    this.#components = components
    this.#nodeId = nodeId
    this.#subscriptions.defer(raft.onLeadership(() => this.#updateTenures()))
    this.#subscriptions.defer(
      store.onCommit((commit) => {
        for (const driver of this.#drivers) driver.onCommit(commit)
      }),
    )
    this.#drive(this.#barrierLoop(), () => (raft.role === 'leader' ? raft.term : undefined))
  }

  add<Body extends LoopBody>(loop: Loop<Body>): LoopHandle<Body> {
    return this.#drive(loop, () => this.#tenure(loop))
  }

  /** Lists the loops whose failure has lasted. */
  failing(): FailingLoop[] {
    return [...this.#drivers].flatMap((driver) => driver.failures.lasting ?? [])
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#subscriptions.dispose()
    await Promise.all([...this.#drivers].map((driver) => driver[Symbol.asyncDispose]()))
  }

  #drive<Body extends LoopBody>(loop: Loop<Body>, tenure: () => number | undefined) {
    const onDisposed = (): void => void this.#drivers.delete(driver)
    const driver: LoopDriver<Body> = new LoopDriver(
      { ...this.#components, tenure, onDisposed },
      loop,
    )
    this.#drivers.add(driver)
    return driver
  }

  #tenure({ runsOn }: Loop): number | undefined {
    const { raft, store } = this.#components
    if (this.#subscriptions.disposed) return undefined
    if (runsOn === 'leader')
      return raft.role === 'leader' && raft.term === this.#readyTerm ? raft.term : undefined
    if (runsOn === 'all') return 0
    return store.get('nodes', this.#nodeId)?.spec.Role === 'manager' ? 0 : undefined
  }

  #updateTenures(): void {
    for (const driver of this.#drivers) driver.updateTenure()
  }

  /** The barrier is a loop itself, so that it is retried for as long as this node leads. */
  #barrierLoop(): Loop {
    const { raft, log } = this.#components
    return {
      name: 'leader start-up',
      runsOn: 'leader',
      isCore: true,
      backoff: { minMs: 100, maxMs: 1_000 },
      load: async ({ signal }) => {
        const { term } = raft
        await raft.barrier({ signal })
        signal.throwIfAborted()
        this.#readyTerm = term
        this.#updateTenures()
        log.info({ term }, 'this node is the leader')
        return { stop: () => log.info({ term }, 'this node is no longer the leader') }
      },
    }
  }
}
