/**
 * A slot with a standby belongs to a *pair* of nodes, which take *turns* to run it. Each takeover
 * starts the next turn, so a turn's number says which node is the *primary*. The standby's task
 * defines the pair (docs/internals/slot.md#standbys).
 */
import { NS_PER_MS } from '../../base/numbers.ts'
import { parseDuration } from '../../formats/quantity.ts'
import { isTerminal, slotKey, type PairReport, type Task } from '../tables/tasks.ts'
import type { StoreView } from '../view.ts'
import type { Labels } from './spec.ts'

export const STANDBY_LABEL = 'skein.standby'

/** With `off`, a standby never removes a kept volume to make room for a copy. */
export const REMOVE_KEPT_LABEL = 'skein.standby.remove-kept'

const DELAY_DEFAULT_MS = 30_000
/** A shorter delay could not tell a late heartbeat from a death. */
const DELAY_MIN_MS = 3_000
const DELAY_MAX_MS = 3_600_000

/** Describes the label's values, for error messages. */
export const STANDBY_VALUES = '"on", "off" or a delay from 3s to 1h, such as "5s"'

/** Returns undefined if the value is invalid. */
export function parseStandby(value: string): number | 'off' | undefined {
  if (value === 'off') return value
  if (value === 'on') return DELAY_DEFAULT_MS
  const delayMs = Math.round(parseDuration(value) / NS_PER_MS)
  return delayMs >= DELAY_MIN_MS && delayMs <= DELAY_MAX_MS ? delayMs : undefined
}

/** Returns undefined if the service has no standbys. */
export function standbyDelayMs(labels: Labels | undefined): number | undefined {
  const parsed = parseStandby(labels?.[STANDBY_LABEL] ?? 'off')
  return parsed === 'off' ? undefined : parsed
}

export function wantsStandby(labels: Labels | undefined): boolean {
  return standbyDelayMs(labels) !== undefined
}

/** A pair as the leader has recorded it. Its nodes may have reached a later turn. */
export interface Pair {
  readonly id: string
  readonly serviceId: string
  readonly slot: number
  readonly turn: number
  readonly primaryNodeId: string
  readonly standbyNodeId: string
  readonly delayMs: number
  /** Set if the leader has asked the standby to take over from `turn`. */
  readonly isRequested?: true
}

/** Returns undefined unless the task is a standby that has a node and is still wanted. */
export function pairDefinedBy(task: Task): Pair | undefined {
  const { standby, serviceId, slot, nodeId: standbyNodeId } = task
  if (standby === undefined || standbyNodeId === '' || isTerminal(task.desiredState))
    return undefined
  const { pairId: id, partnerNodeId: primaryNodeId, turn, delayMs, isRequested } = standby
  const pair = { id, serviceId, slot, turn, primaryNodeId, standbyNodeId, delayMs }
  return isRequested === true ? { ...pair, isRequested } : pair
}

export function findPair(
  store: Pick<StoreView, 'find'>,
  slot: Pick<Task, 'serviceId' | 'slot'>,
): Pair | undefined {
  return store.find('tasks', 'slot', slotKey(slot)).flatMap((task) => pairDefinedBy(task) ?? [])[0]
}

/** Returns the node that runs the slot in `turn`. */
export function primaryIn(pair: Pair, turn: number): string {
  return (turn - pair.turn) % 2 === 0 ? pair.primaryNodeId : pair.standbyNodeId
}

/** Returns undefined if the node is not in the pair. */
export function partnerOf(pair: Pair, nodeId: string): string | undefined {
  if (nodeId === pair.primaryNodeId) return pair.standbyNodeId
  return nodeId === pair.standbyNodeId ? pair.primaryNodeId : undefined
}

/** Returns the task's report about this pair. The store does not check its shape. */
export function pairReportOf({ status }: Task, pairId: string): PairReport | undefined {
  const report = status.pair
  return report?.id === pairId && Number.isSafeInteger(report.turn) ? report : undefined
}

/** Whether the task is a standby whose node has reported that it is now the primary. */
export function hasTakenOver(task: Task): boolean {
  const pair = pairDefinedBy(task)
  const turn = pair && pairReportOf(task, pair.id)?.turn
  if (pair === undefined || turn === undefined) return false
  return turn > pair.turn && primaryIn(pair, turn) === task.nodeId
}

/** Whether the task is a standby whose silent primary is confirmed to be running. */
export function confirmsPrimary(task: Task): boolean {
  const pair = pairDefinedBy(task)
  return pair !== undefined && pairReportOf(task, pair.id)?.isPrimaryServing === true
}

/** Whether a stored task is only a standby. It may be `running` from an earlier turn. */
export function isWaitingStandby(task: Task): boolean {
  return task.standby !== undefined && !hasTakenOver(task)
}

/** Returns the node's pairs among the services that have the label or are in `serviceIds`. */
export function pairsOf(
  store: Pick<StoreView, 'list' | 'find'>,
  nodeId: string,
  serviceIds: readonly string[] = [],
): Pair[] {
  const labelled = store.list('services').filter(({ spec }) => spec.Labels?.[STANDBY_LABEL])
  return [...new Set([...serviceIds, ...labelled.map(({ id }) => id)])]
    .flatMap((id) => store.find('tasks', 'serviceId', id))
    .flatMap((task) => pairDefinedBy(task) ?? [])
    .filter((pair) => partnerOf(pair, nodeId) !== undefined)
}

/** Returns a stored task as users should see it, or undefined if it is hidden. */
export type TaskFilter = (task: Task) => Task | undefined

/** Hides a waiting standby. One that has run and ended belongs to its slot's history. */
export function visibleTask(task: Task): Task | undefined {
  const isHistory = isTerminal(task.status.state) && task.status.container !== undefined
  return isWaitingStandby(task) && !isHistory ? undefined : task
}

export function shownTasks(tasks: readonly Task[], shown: TaskFilter = visibleTask): Task[] {
  return tasks.map(shown).filter((task) => task !== undefined)
}
