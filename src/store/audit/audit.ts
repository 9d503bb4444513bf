/**
 * The audit log. The state machine records an event for each user-requested transaction that
 * changed something, and keeps the most recent events, including in snapshots. Writes that the
 * control plane and the agents initiate have no origin and are not recorded, except for the
 * autoscaler's decisions and the nodes' reports of policy violations.
 *
 * Events name the objects and fields that changed, but not their values, which may be secret.
 */
import { isDeepStrictEqual } from 'node:util'
import {
  OVERRIDE_EVENTS_MAX,
  AUDIT_EVENTS_MAX,
  REFUSAL_EVENTS_MAX,
  SCALING_EVENTS_MAX,
  WARNING_EVENTS_MAX,
} from './audit-event.ts'
import type { AuditEvent, AuditedChange, Origin } from './audit-event.ts'
import { changedRules } from './policy-changes.ts'
import { REPORT_NAME_MAX, knownFields } from './violation-report.ts'
import { featuresAt } from '../features.ts'
import { isRecord } from '../plain-value.ts'
import { DEPLOYMENT_TABLES } from '../tables/deployments.ts'
import { storedVolumeId } from '../tables/volumes.ts'
import type {
  ReportOverrideAction,
  Action,
  ReportViolationAction,
  Transaction,
} from '../transactions/transaction.ts'
import type { Change, StoreView } from '../view.ts'
import { OVERRIDES } from './override-report.ts'

/**
 * Maximum objects per event (the rest are counted) and fields per object (the rest are omitted).
 */
const OBJECTS_MAX = 10
const FIELDS_MAX = 8

/** Maximum number of changed policy rules per event. The rest are counted. */
const RULES_MAX = 20

/** A transaction that has been applied. It has no changes if it was rejected. */
interface AppliedEntry extends Transaction {
  readonly index: number
  readonly format: number
  readonly changes: readonly Change[]
}

/** Adds the entry's event to `log`, if it has one. */
export function recordAuditEvent(
  log: AuditEvent[],
  entry: AppliedEntry,
  store: Pick<StoreView, 'get'>,
): void {
  const { auditEvents, auditLinks } = featuresAt(entry.format)
  if (!auditEvents) return
  const report = entry.actions.find(
    (action) => action.type === 'reportViolation' || action.type === 'reportOverride',
  )
  const event =
    (entry.origin && buildChangeEvent(entry.origin, entry, store)) ??
    (report && buildReportedEvent(report, entry.index, store))
  if (event === undefined) return
  const previous = log.at(-1)?.index ?? 0
  appendAuditEvent(log, Object.freeze(auditLinks ? { ...event, previous } : event))
}

/** Returns undefined if nothing that users control has changed. */
function buildChangeEvent(
  origin: Origin,
  entry: AppliedEntry,
  store: Pick<StoreView, 'get'>,
): AuditEvent | undefined {
  // Attachments and exposures are not listed, because they are removed together with their node.
  // Repositories are not listed either, because the image names that they come from are.
  const relevant = entry.changes.filter(
    ({ table }) =>
      table !== 'attachments' && table !== 'exposures' && table !== 'localRepositories',
  )
  const described = relevant.flatMap((change) => describeAnyChange(change) ?? [])
  const changes = [
    ...deduplicateImages(described),
    ...entry.actions.flatMap((action) => describeTaskAccess(action, store) ?? []),
    ...entry.actions.flatMap((action) => describeVolumeAccess(action, store) ?? []),
  ]
  if (changes.length === 0) return undefined
  const { user, nodeId, command } = origin
  const { index, at } = entry
  const nodeName = store.get('nodes', nodeId)?.description.hostname ?? ''
  const more = Math.max(0, changes.length - OBJECTS_MAX)
  const listed = changes.slice(0, OBJECTS_MAX)
  const event = { index, at, user, nodeId, nodeName, command, changes: listed, more }
  const scaling = entry.actions.find((action) => action.type === 'scaleService')?.decision
  return scaling === undefined ? event : { ...event, scaling }
}

function buildReportedEvent(
  { type, nodeId, report }: ReportViolationAction | ReportOverrideAction,
  index: number,
  store: Pick<StoreView, 'get'>,
): AuditEvent {
  const { at, user, command } = report
  // A worker chooses its hostname, and every event has a copy of it.
  const hostname = store.get('nodes', nodeId)?.description.hostname ?? ''
  const nodeName = hostname.slice(0, REPORT_NAME_MAX).toWellFormed()
  const event = { index, at, user, nodeId, nodeName, command, changes: [], more: 0 }
  if (type === 'reportViolation') return { ...event, violation: knownFields(report) }
  const { taskId: id, name, override: action, acceptsStale } = report
  const members = acceptsStale ? ['--accept-stale'] : []
  return { ...event, changes: [{ table: 'tasks', id, name, action, members }] }
}

/** How many events of each kind are kept. */
const EVENTS_MAX = {
  change: AUDIT_EVENTS_MAX,
  scaling: SCALING_EVENTS_MAX,
  override: OVERRIDE_EVENTS_MAX,
  refused: REFUSAL_EVENTS_MAX,
  warned: WARNING_EVENTS_MAX,
} as const

function kindOf({ scaling, violation, changes }: AuditEvent): keyof typeof EVENTS_MAX {
  if (isOverride(changes)) return 'override'
  return violation?.outcome ?? (scaling === undefined ? 'change' : 'scaling')
}

function isOverride([change]: AuditEvent['changes']): boolean {
  return OVERRIDES.some((override) => override === change?.action)
}

/** Returns the service that was scaled, or the node that sent the report. */
function sourceOf({ scaling, violation, changes, nodeId }: AuditEvent): string | undefined {
  if (violation !== undefined || isOverride(changes)) return nodeId
  return scaling === undefined ? '' : changes[0]?.id
}

/**
 * Appends `event` to `log`, and drops an event of the same kind if there are too many. It drops the
 * oldest one from the source that has the most, so that a busy service or node does not erase the
 * history of the others.
 */
function appendAuditEvent(log: AuditEvent[], event: AuditEvent): void {
  log.push(event)
  const kind = kindOf(event)
  const sameKind = log.filter((other) => kindOf(other) === kind)
  if (sameKind.length <= EVENTS_MAX[kind]) return
  const groups = Map.groupBy(sameKind, sourceOf)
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

function describeVolumeAccess(
  access: Action,
  store: Pick<StoreView, 'get'>,
): AuditedChange | undefined {
  if (access.type !== 'useVolume') return undefined
  const { nodeId, name, action } = access
  const hostname = store.get('nodes', nodeId)?.description.hostname ?? nodeId
  const members = [`on ${hostname.slice(0, REPORT_NAME_MAX).toWellFormed()}`]
  return { table: 'volumes', id: storedVolumeId(nodeId, name), name, action, members }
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

function describeAnyChange(change: Change): AuditedChange | undefined {
  if (change.table === 'policies') return describePolicyChange(change)
  if (change.table === 'releaseRollouts') return describeRolloutChange(change)
  if (change.table === 'trust') return describeTrustChange(change)
  return describePromotion(change) ?? describeChange(change)
}

function describePolicyChange({
  table,
  id,
  before,
  after,
}: Change & { table: 'policies' }): AuditedChange {
  const rules = changedRules(before?.spec, after?.spec).map(
    ({ rule, change }) => `${rule} ${change}`,
  )
  const rest = rules.length > RULES_MAX ? [`${rules.length - RULES_MAX} more`] : []
  const action = after === undefined ? 'remove' : before === undefined ? 'create' : 'update'
  return { table, id, name: '', action, members: [...rules.slice(0, RULES_MAX), ...rest] }
}

function describeTrustChange({
  table,
  id,
  before,
  after,
}: Change & { table: 'trust' }): AuditedChange {
  const action = after === undefined ? 'remove' : before === undefined ? 'create' : 'update'
  return { table, id, name: 'repository', action, members: after?.changes ?? [] }
}

function describeRolloutChange({
  table,
  id,
  before,
  after,
}: Change & { table: 'releaseRollouts' }): AuditedChange | undefined {
  if (after === undefined) return undefined
  const { version: name, state, failure, skipped } = after
  const isNew = before?.version !== name || (before.state === 'cancelled' && state === 'running')
  const members = [
    failure === undefined ? state : `${state}: ${failure.reason}`,
    ...(skipped.length === 0 ? [] : [`nodes skipped: ${skipped.length}`]),
  ]
  return { table, id, name, action: isNew ? 'create' : 'update', members }
}

function describeChange({ table, id, before, after }: Change): AuditedChange | undefined {
  // Tasks and keys are not listed, because they are derived from services.
  if (table === 'tasks' || table === 'keys' || table === 'managerKeys') return undefined
  // Each change that a deployment makes has its own event.
  if (DEPLOYMENT_TABLES.has(table)) return undefined
  const name = nameOf(after ?? before)
  if (before === undefined) return { table, id, name, action: 'create', members: [] }
  if (after === undefined) return { table, id, name, action: 'remove', members: [] }
  const members = [...new Set(changedFieldNames(before, after))].slice(0, FIELDS_MAX)
  return members.length === 0 ? undefined : { table, id, name, action: 'update', members }
}

function describePromotion({ table, id, before, after }: Change): AuditedChange | undefined {
  if (table !== 'services' || before?.canary === undefined) return undefined
  if (after?.specVersion !== before.specVersion || after.canary !== undefined) return undefined
  return { table, id, name: after.spec.Name, action: 'update', members: ['canaries promoted'] }
}

/** Fields that are derived from others or written automatically. */
const DERIVED_FIELDS: ReadonlySet<string> = new Set(
  'meta specVersion previousSpec previousSpecVersion updateStatus raisedVersion generation '
    .concat('canary rebalanceStatus scheduleStatus signerId promotion wasManager ')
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
  if ('signerId' in object) return object.spec.trustDomain
  if ('image' in object) return object.image
  return 'name' in object ? object.name : ''
}
