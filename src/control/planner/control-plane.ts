import { ControlLoop, type ControlComponents } from './control-loop.ts'
import type { LeaseGranter } from '../leases/lease-granter.ts'
import type { FailureCounts } from '../plan/observations.ts'
import type { Planner, PlannerOptions } from './planner.ts'

/** Runs the control loop while this node is the leader. */
export class ControlPlane {
  readonly #components: ControlComponents
  readonly #options: PlannerOptions
  #loop: ControlLoop | undefined

  constructor(components: ControlComponents, options: PlannerOptions) {
    this.#components = components
    this.#options = options
  }

  /** Call when this node becomes the leader. Does nothing if the loop is already running. */
  start(): void {
    this.#loop ??= new ControlLoop(this.#components, this.#options)
  }

  /** The planner of this term, or undefined if the loop is not running. */
  get planner(): Planner | undefined {
    return this.#loop?.planner
  }

  /** The granter of this term, or undefined if the loop is not running. */
  get leases(): LeaseGranter | undefined {
    return this.#loop?.leases
  }

  /** Returns the recent task failures, or undefined if the loop is not running. */
  failureCounts(): FailureCounts | undefined {
    return this.planner?.observations.failureCounts(this.#components.clock.monotonicMs())
  }

  /** Call when this node loses leadership. Resolves once no proposal is in flight. */
  async stop(): Promise<void> {
    const loop = this.#loop
    this.#loop = undefined
    await loop?.stop()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
  }
}
