/** Reads the records of a stack's deployments, and decides which of them to keep. */
import { STACK_LABEL } from '../../store/specs/spec.ts'
import { isActive, isSuccess, type Deployment } from '../../store/tables/deployments.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

/** The number of finished deployments that are kept for each stack. */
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

function hasPoint(store: StoreView, { id }: Deployment): boolean {
  return store.get('deploymentData', id) !== undefined
}

/**
 * Returns the deployments that a rollback undoes, oldest first. These are the last one that changed
 * the stack and the unsuccessful ones just before it, which left no state worth returning to.
 */
export function lastChange(store: StoreView, stack: string): Deployment[] {
  const history = historyOf(store, stack)
  const end = history.findLastIndex((each) => hasPoint(store, each))
  const start = history.findLastIndex(({ state }, index) => index < end && isSuccess(state))
  return history.slice(start + 1, end + 1).filter((each) => hasPoint(store, each))
}

/** Describes it as in `deployment 4 of shop, submitted by ann`. */
export function describe({ number, stack, user, isRollback }: Deployment): string {
  const kind = isRollback ? ' (a rollback)' : ''
  return `deployment ${number} of ${stack}${kind}${user && `, submitted by ${user}`}`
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
    const needed = removed.includes(stack) ? [] : neededPoints(store, history)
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

/** The points for undoing the last successful change, and the failures since. */
function neededPoints(store: StoreView, history: readonly Deployment[]): Deployment[] {
  const last = history.findLastIndex((each) => isSuccess(each.state) && hasPoint(store, each))
  const start = history.findLastIndex(({ state }, index) => index < last && isSuccess(state))
  const points = history.slice(start + 1).filter((each) => hasPoint(store, each))
  // Of a long series of failures, the first has the state to return to.
  const firstFailure = history.slice(last + 1).find((each) => hasPoint(store, each))
  const essential = new Set([points[0], history[last], firstFailure, ...points.slice(-HISTORY_MAX)])
  return points.filter((each) => essential.has(each))
}
