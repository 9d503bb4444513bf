import { ControlLoop } from './control-loop.ts'
import type { ControlComponents, ControlOptions } from './control-loop.ts'
import type { FailureCounts } from './observations.ts'

/** Runs the control loop while this node is the leader. */
export class ControlPlane {
  readonly #components: ControlComponents
  readonly #options: ControlOptions
  #loop: ControlLoop | undefined

  constructor(components: ControlComponents, options: ControlOptions) {
    this.#components = components
    this.#options = options
  }

  /** Call when this node becomes the leader. Does nothing if the loop is already running. */
  start(): void {
    this.#loop ??= new ControlLoop(this.#components, this.#options)
  }

  /** Returns the recent task failures, or undefined if the loop is not running. */
  failureCounts(): FailureCounts | undefined {
    return this.#loop?.failureCounts()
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
