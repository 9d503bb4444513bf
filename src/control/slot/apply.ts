/** Writes decisions into a plan. No other module creates, starts or stops a task. */
import { at } from '../../base/assert.ts'
import { newIdentifiers } from '../../base/identifiers.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { SlotKey } from '../model/slot-index.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { buildTask, setSite } from '../state/slots.ts'
import type { Plan } from '../plan/plan.ts'
import { decide } from './decide.ts'
import { hasChanges, isSeparable, type Choice, type Decision, type Step } from './decision.ts'
import { SlotFacts } from './facts.ts'
import { OTHER_RULES } from './rules.ts'

type OtherFacts = { [K in keyof typeof OTHER_RULES]: Parameters<(typeof OTHER_RULES)[K]>[0] }

/** Bounds the work on one slot in one pass. Its changes mark it for the next pass anyway. */
const STEPS_MAX = 16

/**
 * Decides a slot again and again, until it needs nothing more or the plan is full. Returns the
 * context with the service as it is afterwards.
 */
export function reconcileSlot<T extends ServiceContext>(before: T, key: SlotKey): T {
  let context = before
  for (let count = 0; count < STEPS_MAX; count += 1) {
    const decision = decide(new SlotFacts(context, key))
    if (!applyToSlot(context, key, decision)) break
    if (decision?.service !== undefined) context = { ...context, service: decision.service }
  }
  return context
}

/** Decides a slot once, for a planner that has chosen it. Returns false if the plan is full. */
export function chooseSlot(context: ServiceContext, key: SlotKey, choice: Choice): boolean {
  const decision = decide(new SlotFacts(context, key, choice))
  return context.plan.fitsAll(() => decision && apply(context.plan, decision))
}

/** Applies one of the rules whose facts the caller has gathered. */
export function applyRule<T extends keyof OtherFacts>(
  plan: Plan,
  rule: T,
  facts: OtherFacts[T],
): boolean {
  const rules: { readonly [K in keyof OtherFacts]: (facts: OtherFacts[K]) => Step } = OTHER_RULES
  return apply(plan, { ...rules[rule](facts), rule })
}

/** Like `apply`, and also sets the slot's timer. */
export function applyToSlot(
  { plan, service }: ServiceContext,
  key: SlotKey,
  decision: Decision | undefined,
): boolean {
  const { wakeAtMs = Infinity } = decision ?? {}
  if (wakeAtMs < Infinity) plan.requeueAt(service.id, wakeAtMs, key)
  return decision !== undefined && apply(plan, decision)
}

/** Returns whether the decision has changes, and all of them have been written. */
function apply(plan: Plan, decision: Decision): boolean {
  const { start, stop = [], remove = [] } = decision
  plan.rules.add(decision.rule)
  if (!hasChanges(decision)) return false
  if (!isSeparable(decision) && !maybeWrite(plan, decision)) return false
  if (start !== undefined) plan.setDesiredState(start, 'running')
  for (const task of [...stop, ...remove]) {
    if (isSeparable(decision) && !plan.hasCapacity()) return false
    plan.setDesiredState(task, stop.includes(task) ? stoppedState(task) : 'remove')
  }
  return true
}

/** Writes the decision's objects, if the whole decision fits. */
function maybeWrite(plan: Plan, decision: Decision): boolean {
  const { create, start, stop = [], remove = [], service, records = [], isGuarded } = decision
  const created = create && buildTask(plan, create.source, create)
  // A new status object rules out the actions that have no version check.
  const guarded = isGuarded ? stop.map((task) => ({ ...task, status: { ...task.status } })) : []
  const tasks = [...(decision.tasks ?? []), ...guarded]
  const changes = stop.length - guarded.length + remove.length + Number(start !== undefined)
  if (!plan.hasCapacityFor([created ?? [], tasks, service ?? [], records].flat(), changes))
    return false
  if (service !== undefined) plan.put('services', service)
  for (const record of records) plan.put('slotVolumes', record)
  for (const task of tasks) plan.put('tasks', task)
  if (created !== undefined) plan.createTasks(created, copiesOf(plan, created, create?.alsoIn))
  return true
}

/** Copying the first task of a large service is much faster than building each one. */
function copiesOf(plan: Plan, first: Task, numbers: readonly number[] = []): Task[] {
  if (numbers.length === 0) return []
  const { partition } = first
  return newIdentifiers(plan.context.random, numbers.length).map((id, position) => {
    const task = { ...first, id, slot: at(numbers, position) }
    if (partition !== undefined) task.partition = { ...partition, leaseId: id }
    if (first.site !== undefined) setSite(plan, task)
    return task
  })
}

function stoppedState({ jobIteration, status }: Task): 'complete' | 'shutdown' {
  return jobIteration !== undefined && status.state === 'complete' ? 'complete' : 'shutdown'
}
