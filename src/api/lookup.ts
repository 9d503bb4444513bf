/**
 * Resolves a user-supplied reference to an object: first by full ID, then by name, then by unique
 * ID prefix. The order and the error messages match Docker's (see recordings 240 and 272 of `npm
 * run compare`).
 */
import { at } from '../base/assert.ts'
import { invalidArgument, SwarmError } from '../base/errors.ts'
import { nounOf, type FileTable } from '../control/commands/secret-commands.ts'
import type { TableName, Tables } from '../store/tables.ts'
import type { Node } from '../store/tables/nodes.ts'
import type { Service } from '../store/tables/services.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'
import { hasFullName, servicesNamed } from '../store/task-names.ts'
import { shownTasks, type TaskFilter } from '../store/specs/standby.ts'

/** @throws NOT_FOUND, INVALID_ARGUMENT when ambiguous */
export function findNode(store: StoreView, reference: string): Node {
  const exact = store.get('nodes', reference)
  if (exact !== undefined) return exact
  const named = store
    .list('nodes')
    .filter((node) => node.spec.Name === reference || node.description.hostname === reference)
  return requireSingleMatch(
    'node',
    reference,
    named.length > 0 ? named : findByIdPrefix(store, 'nodes', reference),
  )
}

/** @throws NOT_FOUND, INVALID_ARGUMENT when ambiguous */
export function findService(store: StoreView, reference: string): Service {
  const exact = store.get('services', reference)
  if (exact !== undefined) return exact
  const named = servicesNamed(store, reference)
  return requireSingleMatch(
    'service',
    reference,
    named.length > 0 ? named : findByIdPrefix(store, 'services', reference),
  )
}

/** @throws NOT_FOUND, INVALID_ARGUMENT when ambiguous */
export function findTask(store: StoreView, reference: string, shown?: TaskFilter): Task {
  const exact = store.get('tasks', reference)
  if (exact !== undefined)
    return shownTasks([exact], shown).find(({ id }) => id === reference) ?? exact
  const unreported = shownTasks(store.list('tasks'), shown).find(({ id }) => id === reference)
  if (unreported !== undefined) return unreported
  const named = store.list('tasks').filter((task) => hasFullName(task, reference))
  return requireSingleMatch(
    'task',
    reference,
    named.length > 0 ? named : findByIdPrefix(store, 'tasks', reference),
  )
}

/** Finds a secret or config. @throws NOT_FOUND, INVALID_ARGUMENT when ambiguous */
export function findSecretOrConfig<T extends FileTable>(
  store: StoreView,
  table: T,
  reference: string,
): Tables[T] {
  const exact = store.get(table, reference)
  if (exact !== undefined) return exact
  const named = store.list(table).filter(({ spec }) => spec.Name === reference)
  return requireSingleMatch(
    nounOf(table),
    reference,
    named.length > 0 ? named : findByIdPrefix(store, table, reference),
  )
}

export function findByIdPrefix<T extends TableName>(
  store: StoreView,
  table: T,
  prefix: string,
): Tables[T][] {
  return prefix === '' ? [] : store.findByIdPrefix(table, prefix)
}

export function requireSingleMatch<T>(kind: string, reference: string, matches: readonly T[]): T {
  if (matches.length === 0) throw new SwarmError('NOT_FOUND', `${kind} ${reference} not found`)
  if (matches.length > 1) {
    throw invalidArgument(`${kind} ${reference} is ambiguous (${matches.length} matches found)`)
  }
  return at(matches, 0)
}
