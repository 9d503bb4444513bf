/** Reads the records of a stack's deployments, and decides which of them to keep. */
import { STACK_LABEL } from '../../store/specs/spec.ts'
import { isActive, isSuccess, type Deployment } from '../../store/tables/deployments.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

/** @limit deployments Finished deployments that are kept for each stack. */
const HISTORY_MAX = 10

/** The number of stacks without services whose history is kept. */
const REMOVED_STACKS_MAX = 10

/** Oldest first. */
export function historyOf(store: StoreView, stack: string): Deployment[] {
  return store.find('deployments', 'stack', stack).toSorted(byAge)
}

function byAge(a: Deployment, b: Deployment): number {
  return a.meta.createdVersion - b.meta.createdVersion
}

/** The deployment whose turn it is, followed by those that wait. */
export function queueOf(store: StoreView, stack: string): Deployment[] {
  return historyOf(store, stack).filter(({ state }) => isActive(state))
}

export function servicesOf(store: StoreView, stack: string): Service[] {
  return store.list('services').filter(({ spec }) => spec.Labels?.[STACK_LABEL] === stack)
}

/** Whether it has got as far as changing the stack. */
export function hasStarted({ ownedLabels }: Deployment): boolean {
  return ownedLabels !== undefined
}

export function lastStarted(store: StoreView, stack: string): Deployment | undefined {
  return historyOf(store, stack).findLast(hasStarted)
}

function withPoints(store: StoreView, stack: string): Deployment[] {
  return historyOf(store, stack).filter(({ id }) => store.get('deploymentData', id) !== undefined)
}

/** Returns the last deployment, preceded by the failures that it has built on. */
function lastSeries(deployments: readonly Deployment[]): Deployment[] {
  return deployments.slice(
    Math.max(
      0,
      deployments.findLastIndex(({ base }) => base !== 'broken'),
    ),
  )
}

/**
 * Returns the deployments to undo, oldest first, to get back to the last state that worked before
 * the last change. It is empty if there is no such state.
 */
export function lastChange(store: StoreView, stack: string): Deployment[] {
  const series = lastSeries(withPoints(store, stack))
  return series[0]?.base === 'working' && servicesOf(store, stack).length > 0 ? series : []
}

/** Removes the requests of finished deployments, and old records with their rollback points. */
export function cleanUp(store: StoreView): Action[] {
  const stacks = Map.groupBy(store.list('deployments').toSorted(byAge), ({ stack }) => stack)
  const live = new Set(store.list('services').map(({ spec }) => spec.Labels?.[STACK_LABEL]))
  const removed = [...stacks.keys()]
    .filter((stack) => !live.has(stack) && queueOf(store, stack).length === 0)
    .toSorted((a, b) => lastVersion(stacks.get(a)) - lastVersion(stacks.get(b)))
  const forgotten = removed.slice(0, -REMOVED_STACKS_MAX)
  const [records, points] = [new Set<string>(), new Set<string>()]
  for (const [stack, history] of stacks) {
    if (forgotten.includes(stack)) continue
    const needed = removed.includes(stack) ? [] : neededPoints(store, stack)
    const ended = history.filter(({ state }) => !isActive(state))
    const kept = [...needed, ...ended.slice(-HISTORY_MAX), ...queueOf(store, stack)]
    for (const { id } of needed) points.add(id)
    for (const { id } of [...kept, ...history.filter(hasStarted).slice(-1)]) records.add(id)
  }
  const data = store.list('deploymentData').filter(({ id, deploymentId }) => {
    const { state = 'failed' } = store.get('deployments', deploymentId) ?? {}
    return !isActive(state) && !points.has(id)
  })
  const old = [...stacks.values()].flat().filter(({ id }) => !records.has(id))
  return [
    ...data.map(({ id }): Action => ({ type: 'remove', table: 'deploymentData', id })),
    ...old.map(({ id }): Action => ({ type: 'remove', table: 'deployments', id })),
  ]
}

function lastVersion(history: readonly Deployment[] = []): number {
  return history.at(-1)?.meta.version ?? 0
}

/** Keeps the points for undoing the last change and, until that has succeeded, the one before. */
function neededPoints(store: StoreView, stack: string): Deployment[] {
  const points = withPoints(store, stack)
  const last = lastSeries(points)
  const isFinal = last.some(({ state }) => isSuccess(state))
  const earlier = isFinal ? [] : lastSeries(points.slice(0, -last.length))
  // The first of a long series has the state to return to.
  return [earlier, last].flatMap((series) => [...series.slice(0, 1), ...series.slice(-HISTORY_MAX)])
}
