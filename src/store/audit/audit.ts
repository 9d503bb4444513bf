/**
 * The audit log. The state machine records an event for each user-requested transaction that
 * changed something, and keeps the most recent events, including in snapshots. Writes that the
 * control plane and the agents initiate have no origin and are not recorded, except for the
 * autoscaler's decisions.
 *
 * Events name the objects and fields that changed, but never a user's values, which may be secret.
 */
import { isDeepStrictEqual } from 'node:util'
import { AUDIT_EVENTS_MAX, SCALING_EVENTS_MAX } from './audit-event.ts'
import type { AuditEvent, AuditedChange, Origin } from './audit-event.ts'
import { isRecord } from '../plain-value.ts'
import type { Action } from '../transactions/transaction.ts'
import type { Change, StoreView } from '../view.ts'

/**
 * Maximum objects per event (the rest are counted) and fields per object (the rest are omitted).
 */
const OBJECTS_MAX = 10
const FIELDS_MAX = 8

/** Builds a transaction's event. Returns undefined if nothing that users control has changed. */
export function buildAuditEvent(
  origin: Origin,
  entry: {
    readonly index: number
    readonly at: string
    readonly changes: readonly Change[]
    readonly actions: readonly Action[]
  },
  store: Pick<StoreView, 'get'>,
): AuditEvent | undefined {
  // Network attachments are not listed, because they are removed together with their node.
  // Repositories are not listed either, because the image names that they come from are.
  const relevant = entry.changes.filter(
    ({ table }) => table !== 'attachments' && table !== 'localRepositories',
  )
  const changes = [
    ...deduplicateImages(relevant.flatMap((change) => describeChange(change) ?? [])),
    ...entry.actions.flatMap((action) => describeTaskAccess(action, store) ?? []),
  ]
  if (changes.length === 0) return undefined
  const { user, nodeId, command } = origin
  const { index, at } = entry
  const nodeName = store.get('nodes', nodeId)?.description.hostname ?? ''
  const more = Math.max(0, changes.length - OBJECTS_MAX)
  const listed = changes.slice(0, OBJECTS_MAX)
  const event = { index, at, user, nodeId, nodeName, command, changes: listed, more }
  const scaling = entry.actions.find((action) => action.type === 'scaleService')?.decision
  return Object.freeze(scaling === undefined ? event : { ...event, scaling })
}

/**
 * Appends `event` to `log`, and drops an event of the same kind if there are too many. Among the
 * autoscaler's events it drops the oldest one of the service that has the most, so that a busy
 * service does not erase the history of the others.
 */
export function appendAuditEvent(log: AuditEvent[], event: AuditEvent): void {
  log.push(event)
  const isScaling = event.scaling !== undefined
  const sameKind = log.filter(({ scaling }) => (scaling !== undefined) === isScaling)
  if (sameKind.length <= (isScaling ? SCALING_EVENTS_MAX : AUDIT_EVENTS_MAX)) return
  const groups = Map.groupBy(sameKind, ({ changes }) => (isScaling ? changes[0]?.id : ''))
  const [oldest = event] = groups.values().reduce((a, b) => (b.length > a.length ? b : a))
  log.splice(log.indexOf(oldest), 1)
}

function describeTaskAccess(
  action: Action,
  store: Pick<StoreView, 'get'>,
): AuditedChange | undefined {
  const task = action.type === 'useTask' ? store.get('tasks', action.id) : undefined
  if (task === undefined) return undefined
  const name = `${task.serviceName}.${task.slot > 0 ? task.slot : task.nodeId}`
  return { table: 'tasks', id: task.id, name, action: 'use', members: [] }
}

/** Lists an image only once, even if it is copied to many nodes. */
function deduplicateImages(changes: readonly AuditedChange[]): readonly AuditedChange[] {
  const seen = new Set<string>()
  return changes.filter(({ table, name, action }) => {
    const key = `${action} ${name}`
    if (table !== 'imageCopies') return true
    return !seen.has(key) && seen.add(key)
  })
}

function describeChange({ table, id, before, after }: Change): AuditedChange | undefined {
  // Tasks and keys are not listed, because they are derived from services.
  if (table === 'tasks' || table === 'keys' || table === 'managerKeys') return undefined
  const name = nameOf(after ?? before)
  if (before === undefined) return { table, id, name, action: 'create', members: [] }
  if (after === undefined) return { table, id, name, action: 'remove', members: [] }
  const members = [...new Set(changedFieldNames(before, after))].slice(0, FIELDS_MAX)
  return members.length === 0 ? undefined : { table, id, name, action: 'update', members }
}

/** Fields that are derived from others or written automatically. */
const DERIVED_FIELDS: ReadonlySet<string> = new Set(
  'meta specVersion previousSpec previousSpecVersion updateStatus raisedVersion generation '
    .concat('rebalanceStatus scheduleStatus ')
    .concat('updatedFrom description addresses advertiseHost message certificate rootSuccessions')
    .split(' '),
)

/** The user-facing names of sealed fields. */
const SEALED_FIELD_NAMES = new Map([
  ['SealedEnv', 'Env'],
  ['SealedAccount', 'RegistryAuth'],
])

/**
 * Returns the names of the innermost fields that differ. Label keys are user data and are not
 * listed.
 */
function changedFieldNames(before: object, after: object): string[] {
  const [old, next] = [new Map(Object.entries(before)), new Map(Object.entries(after))]
  return [...new Set([...old.keys(), ...next.keys()])].flatMap((name) => {
    const [a, b]: readonly unknown[] = [old.get(name), next.get(name)]
    if (DERIVED_FIELDS.has(name) || isDeepStrictEqual(a, b)) return []
    if (isRecord(a) && isRecord(b) && name !== 'Labels') return changedFieldNames(a, b)
    return [SEALED_FIELD_NAMES.get(name) ?? name]
  })
}

function nameOf(object: Change['after']): string {
  if (object === undefined) return ''
  if ('description' in object) return object.description.hostname
  if ('spec' in object && 'Name' in object.spec) return object.spec.Name
  if ('image' in object) return object.image
  return 'name' in object ? object.name : ''
}
