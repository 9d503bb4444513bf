import type { Problem } from '../../../src/api/problems/problem.ts'
import type { Machine } from '../../harness/machine.ts'

/** A feature of Skein whose commands and checks need to remember something. */
export interface Feature {
  /** Runs once, when all nodes have joined and have their labels. */
  setUp?(manager: Machine): Promise<void>
  /**
   * Is called repeatedly while the swarm heals, with the unintended problems of the whole swarm.
   * It does what an operator would, and lists what has yet to happen.
   */
  settle(manager: Machine, problems: readonly Problem[]): Promise<string[]>
}
