import { hasChanges, type Choice, type ChoiceOf, type Decision, type Step } from './decision.ts'
import type { SlotFacts } from './facts.ts'
import { CHOSEN_RULES, RULES } from './rules.ts'

const ORDERED_RULES = Object.entries(RULES)

/**
 * Returns the step of the first rule that applies, or undefined if the slot needs nothing. A rule
 * that only waits for a time does not keep the later rules from acting meanwhile.
 */
export function decide(slot: SlotFacts): Decision | undefined {
  const { choice } = slot
  if (choice !== undefined) return { rule: choice.type, ...decideChosen(slot, choice) }
  let wait: Decision | undefined
  for (const [rule, check] of ORDERED_RULES) {
    const step = check(slot)
    if (step === undefined) continue
    if (hasChanges(step)) return { ...step, rule }
    if (step.wakeAtMs === undefined) return wait ?? { ...step, rule }
    if (step.wakeAtMs < (wait?.wakeAtMs ?? Infinity)) wait = { ...step, rule }
  }
  return wait
}

function decideChosen<T extends Choice['type']>(
  slot: SlotFacts,
  choice: ChoiceOf<T>,
): Step | undefined {
  return CHOSEN_RULES[choice.type](slot, choice)
}
