/**
 * Who changed what: the state machine notes each transaction that somebody asked for and that
 * changed something, and keeps the last of them, in snapshots too. What the control plane and the
 * agents write by themselves has no origin and is not noted.
 *
 * Notes name objects and the members that changed, never values: those may be secrets.
 */
import { isDeepStrictEqual } from 'node:util'
import type { AuditNote, NotedChange, Origin } from './audit-event.ts'
import { isRecord } from '../plain-value.ts'
import type { Action } from '../transactions/transaction.ts'
import type { Change, StoreView } from '../view.ts'

/** Objects named in one note, and members named of each; more are counted, or left out. */
const OBJECTS_MAX = 10
const MEMBERS_MAX = 8

/** The note of a transaction; undefined when nothing changed that users decide on. */
export function noteOf(
  asked: Origin,
  entry: {
    readonly index: number
    readonly at: string
    readonly changes: readonly Change[]
    readonly actions: readonly Action[]
  },
  store: Pick<StoreView, 'get'>,
): AuditNote | undefined {
  // Attachments go with their node.
  const decided = entry.changes.filter(({ table }) => table !== 'attachments')
  const changes = [
    ...onceAnImage(decided.flatMap((change) => noted(change) ?? [])),
    ...entry.actions.flatMap((action) => usedTask(action, store) ?? []),
  ]
  if (changes.length === 0) return undefined
  const { user, nodeId, command } = asked
  const { index, at } = entry
  const nodeName = store.get('nodes', nodeId)?.description.hostname ?? ''
  const more = Math.max(0, changes.length - OBJECTS_MAX)
  const kept = changes.slice(0, OBJECTS_MAX)
  return Object.freeze({ index, at, user, nodeId, nodeName, command, changes: kept, more })
}

function usedTask(action: Action, store: Pick<StoreView, 'get'>): NotedChange | undefined {
  const task = action.type === 'useTask' ? store.get('tasks', action.id) : undefined
  if (task === undefined) return undefined
  const name = `${task.serviceName}.${task.slot > 0 ? task.slot : task.nodeId}`
  return { table: 'tasks', id: task.id, name, action: 'use', members: [] }
}

/** An image that was brought to many nodes is noted once. */
function onceAnImage(changes: readonly NotedChange[]): readonly NotedChange[] {
  const known = new Set<string>()
  return changes.filter(({ table, name, action }) => {
    const key = `${action} ${name}`
    if (table !== 'imageCopies') return true
    return !known.has(key) && known.add(key)
  })
}

function noted({ table, id, before, after }: Change): NotedChange | undefined {
  // Tasks and keys follow from services.
  if (table === 'tasks' || table === 'keys' || table === 'managerKeys') return undefined
  const name = nameOf(after ?? before)
  if (before === undefined) return { table, id, name, action: 'create', members: [] }
  if (after === undefined) return { table, id, name, action: 'remove', members: [] }
  const members = [...new Set(differences(before, after))].slice(0, MEMBERS_MAX)
  return members.length === 0 ? undefined : { table, id, name, action: 'update', members }
}

/** What follows from other members, or is written by machines. */
const DERIVED: ReadonlySet<string> = new Set(
  'meta specVersion previousSpec previousSpecVersion updateStatus raisedVersion generation '
    .concat('updatedFrom description addresses advertiseHost message certificate rootSuccessions')
    .split(' '),
)

/** What users call what stands sealed. */
const SEALED = new Map([
  ['SealedEnv', 'Env'],
  ['SealedAccount', 'RegistryAuth'],
])

/** Names of the innermost records' members that differ; those of labels are the users' own. */
function differences(before: object, after: object): string[] {
  const [old, next] = [new Map(Object.entries(before)), new Map(Object.entries(after))]
  return [...new Set([...old.keys(), ...next.keys()])].flatMap((name) => {
    const [a, b]: readonly unknown[] = [old.get(name), next.get(name)]
    if (DERIVED.has(name) || isDeepStrictEqual(a, b)) return []
    if (isRecord(a) && isRecord(b) && name !== 'Labels') return differences(a, b)
    return [SEALED.get(name) ?? name]
  })
}

function nameOf(object: Change['after']): string {
  if (object === undefined) return ''
  if ('description' in object) return object.description.hostname
  if ('spec' in object && 'Name' in object.spec) return object.spec.Name
  if ('image' in object) return object.image
  return 'name' in object ? object.name : ''
}
