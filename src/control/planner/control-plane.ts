import { ControlLoop, type ControlComponents, type ControlOptions } from './control-loop.ts'
import { LeaseGranter } from '../leases/lease-granter.ts'
import type { FailureCounts } from '../plan/observations.ts'
import type { Planner } from './planner.ts'

/** Runs the control loop while this node is the leader. */
export class ControlPlane {
  readonly #components: ControlComponents
  readonly #options: ControlOptions
  #loop: ControlLoop | undefined
  #leases: LeaseGranter | undefined

  constructor(components: ControlComponents, options: ControlOptions) {
    this.#components = components
    this.#options = options
  }

  /** Call when this node becomes the leader. Does nothing if the loop is already running. */
  start(): void {
    this.#leases ??= new LeaseGranter(this.#components)
    this.#loop ??= new ControlLoop({ ...this.#components, leases: this.#leases }, this.#options)
  }

  /** The planner of this term, or undefined if the loop is not running. */
  get planner(): Planner | undefined {
    return this.#loop?.planner
  }

  /** The granter of this term, or undefined if the loop is not running. */
  get leases(): LeaseGranter | undefined {
    return this.#leases
  }

  /** Returns the recent task failures, or undefined if the loop is not running. */
  failureCounts(): FailureCounts | undefined {
    return this.#loop?.failureCounts()
  }

  /** Call when this node loses leadership. Resolves once no proposal is in flight. */
  async stop(): Promise<void> {
    const loop = this.#loop
    this.#loop = undefined
    this.#leases?.close()
    this.#leases = undefined
    await loop?.stop()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
  }
}
