/**
 * Predicts what a request would do to the swarm's tasks. Two simulations start from the same state,
 * and only one of them gets the request, so that work which is already under way is not blamed on
 * it.
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { StoreImage } from '../../store/store.ts'
import type { StoreView } from '../../store/view.ts'
import type { FailureCounts } from '../plan/observations.ts'
import { ForkedStore, imageOf } from './forked-store.ts'
import { Simulation, type Components } from './simulation.ts'
import { compareService, type ServiceChanges } from './task-changes.ts'

/** @limit deployments Simulation time of a dry run. It then lists the changes found so far. */
export const PREDICTION_LIMIT_MS = 20_000

interface Options {
  /** The leader's recent task failures, which affect the choice of nodes. */
  readonly failures: FailureCounts
  readonly signal: AbortSignal
}

export interface Outcome {
  /** The state before the request. */
  readonly present: StoreView
  /** The services that the request wrote, and those whose tasks change for any reason. */
  readonly services: readonly ServiceChanges[]
  /** False if the time limit ended the simulation. */
  readonly isComplete: boolean
}

export class Prediction {
  readonly #components: Components
  readonly #options: Options
  readonly #image: StoreImage
  readonly #requested: Simulation
  readonly #deadlineMs: number

  private constructor(
    image: StoreImage,
    copy: ForkedStore,
    components: Components,
    options: Options,
  ) {
    this.#components = components
    this.#options = options
    this.#deadlineMs = components.clock.monotonicMs() + PREDICTION_LIMIT_MS
    this.#image = image
    this.#requested = this.#simulate(copy)
  }

  /** Starts from the state that `store` has at the time of the call. */
  static async start(
    store: StoreView,
    components: Components,
    options: Options,
  ): Promise<Prediction> {
    const image = imageOf(store)
    return new Prediction(image, await ForkedStore.of(image, components.clock), components, options)
  }

  /** The copy of the store to which the request must be written. */
  get store(): ForkedStore {
    return this.#requested.store
  }

  /**
   * Lets the leader react to the writes so far, while no task starts or stops. Call this between
   * the requests of a series, because the leader is faster than a client and the nodes are slower.
   * @throws the signal's reason
   */
  async plan(): Promise<void> {
    await this.#repeat(() => this.#requested.maybePlan())
  }

  /** Runs until nothing changes any more. @throws the signal's reason */
  async finish(): Promise<Outcome> {
    const { clock } = this.#components
    const baseline = this.#simulate(await ForkedStore.of(this.#image, clock))
    // The two advance together, so that they remain comparable if the time runs out.
    let running = [baseline, this.#requested]
    const isComplete = await this.#repeat(() => {
      running = running.filter((simulation) => simulation.maybeAdvance())
      return running.length > 0
    })
    const present = await ForkedStore.of(this.#image, clock)
    const timelines = { present, baseline: baseline.store, predicted: this.store }
    const services: ServiceChanges[] = []
    for (const id of baseline.changedServices.union(this.#requested.changedServices)) {
      await this.#yield()
      services.push(compareService(timelines, id))
    }
    return { present, services, isComplete }
  }

  #simulate(store: ForkedStore): Simulation {
    return new Simulation(store, this.#components, this.#options.failures)
  }

  /** Calls `step` until it returns false. Resolves to false if the time ran out first. */
  async #repeat(step: () => boolean): Promise<boolean> {
    do {
      await this.#yield()
      if (!step()) return true
    } while (this.#components.clock.monotonicMs() < this.#deadlineMs)
    return false
  }

  /** Nothing here waits for I/O, so a long simulation would otherwise hold up Raft's heartbeats. */
  async #yield(): Promise<void> {
    await nextTurn()
    this.#options.signal.throwIfAborted()
  }
}
