/**
 * Minimises a failing run. It removes actions, in large chunks first, and simplifies the plan for
 * as long as the same invariant is violated. Source: Zeller and Hildebrandt 2002 (delta debugging).
 */
import type { Plan } from './plan.ts'
import type { Script } from './simulation.ts'
import type { Invariant } from './checks/verdict.ts'

/** Runs a script and returns the invariant that it violates, if any. */
type RunScript = (script: Script) => Promise<Invariant | undefined>

/** Maximum number of runs spent on shrinking. */
const RUNS_MAX = 600

/** Returns the smallest script found that violates the same invariant. */
export async function shrink(script: Script, run: RunScript, maxRuns = RUNS_MAX): Promise<Script> {
  return new Shrinker(run, maxRuns).shrink(script)
}

class Shrinker {
  readonly #run: RunScript
  #runsLeft: number
  #invariant: Invariant | undefined

  constructor(run: RunScript, maxRuns: number) {
    this.#run = run
    this.#runsLeft = maxRuns
  }

  async shrink(script: Script): Promise<Script> {
    this.#invariant = await this.#run(script)
    if (this.#invariant === undefined) return script
    let smallest = await this.#shorten(script)
    smallest = await this.#withoutActions(smallest)
    smallest = await this.#simplify(smallest)
    return this.#withoutActions(smallest)
  }

  async #stillFails(script: Script): Promise<boolean> {
    if (this.#runsLeft === 0) return false
    this.#runsLeft -= 1
    return (await this.#run(script)) === this.#invariant
  }

  /** Repeatedly halves the duration of the run for as long as it still fails. */
  async #shorten(script: Script): Promise<Script> {
    let smallest = script
    for (
      let durationInTimeouts = Math.floor(script.plan.durationInTimeouts / 2);
      durationInTimeouts > 1;
    ) {
      const endMs = durationInTimeouts * script.plan.tickMs * script.plan.electionTicks
      const actions = smallest.actions.filter(({ atMs }) => atMs < endMs)
      const shorter = { ...smallest, plan: { ...smallest.plan, durationInTimeouts }, actions }
      if (!(await this.#stillFails(shorter))) break
      smallest = shorter
      durationInTimeouts = Math.floor(durationInTimeouts / 2)
    }
    return smallest
  }

  async #withoutActions(script: Script): Promise<Script> {
    let smallest = script
    for (let size = Math.ceil(script.actions.length / 2); size >= 1; size = Math.floor(size / 2)) {
      for (let start = 0; start < smallest.actions.length;) {
        const shorter = { ...smallest, actions: smallest.actions.toSpliced(start, size) }
        if (await this.#stillFails(shorter)) smallest = shorter
        else start += size
      }
    }
    return smallest
  }

  async #simplify(script: Script): Promise<Script> {
    let smallest = script
    for (const simplify of SIMPLIFICATIONS) {
      const candidate = { ...smallest, plan: { ...smallest.plan, ...simplify(smallest.plan) } }
      if (await this.#stillFails(candidate)) smallest = candidate
    }
    return smallest
  }
}

/** Each function simplifies one aspect of a plan. */
const SIMPLIFICATIONS: readonly ((plan: Plan) => Partial<Plan>)[] = [
  ({ network }) => ({ network: { ...network, loss: 0 } }),
  ({ network }) => ({ network: { ...network, duplication: 0 } }),
  ({ network }) => ({ network: { ...network, reorders: false } }),
  ({ network }) => ({ network: { ...network, capacity: 1000 } }),
  ({ network }) => ({ network: { ...network, disconnectNotificationProbability: 0 } }),
  () => ({ drift: 0 }),
  () => ({ applyMs: 0 }),
  () => ({ learners: 0 }),
  () => ({ snapshotThreshold: 500 }),
  () => ({ timersFirst: false }),
]
