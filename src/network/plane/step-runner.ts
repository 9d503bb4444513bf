/** Runs a series of steps, continuing after failures, and collects the results. */
import { errorText, isSwarmError } from '../../base/errors.ts'

/** Accumulates the changes and failures of one `apply`. */
export class StepRunner {
  changes = 0
  readonly problems: string[] = []

  /** Runs a step and returns whether it succeeded. */
  async run(subject: string, step: () => Promise<unknown>): Promise<boolean> {
    const before = this.problems.length
    try {
      await step()
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.problems.push(`${subject}: ${errorText(error)}`)
    }
    return this.problems.length === before
  }

  add(outcome: { readonly changes: number; readonly problems: readonly string[] }): void {
    this.changes += outcome.changes
    this.problems.push(...outcome.problems)
  }
}
