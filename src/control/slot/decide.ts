import { hasChanges, type Choice, type ChoiceOf, type Decision, type Step } from './decision.ts'
import type { SlotFacts } from './facts.ts'
import { CHOSEN_RULES, RULES, type Rules } from './rules.ts'

/** Returns undefined if the slot needs nothing. */
export function decide(slot: SlotFacts): Decision | undefined {
  const { choice } = slot
  return choice ? { rule: choice.type, ...decideChosen(slot, choice) } : firstStep(RULES, slot)
}

/**
 * Returns the step of the first rule that applies. A rule that only waits does not keep the later
 * rules from acting. If none acts, the result has the first reason and the earliest time.
 */
export function firstStep<Facts>(rules: Rules<Facts>, facts: Facts): Decision | undefined {
  let first: Decision | undefined
  for (const rule in rules) {
    const step = rules[rule]?.(facts)
    if (step === undefined) continue
    if (hasChanges(step)) return { ...step, rule }
    const wakeAtMs = Math.min(first?.wakeAtMs ?? Infinity, step.wakeAtMs ?? Infinity)
    first = { ...(first?.wait ? first : { wait: step.wait, rule }), wakeAtMs }
    if (step.holds || step.wakeAtMs === undefined) break
  }
  return first
}

function decideChosen<T extends Choice['type']>(
  slot: SlotFacts,
  choice: ChoiceOf<T>,
): Step | undefined {
  return CHOSEN_RULES[choice.type](slot, choice)
}
