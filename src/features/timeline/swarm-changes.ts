/** Finds the deployments, volume failovers and changes to nodes in a change to the store. */
import { pluralise } from '../../base/wording.ts'
import { durationText } from '../../formats/quantity.ts'
import { CHANNEL_TABLES } from '../../store/tables/channels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { channelResult } from './channel-results.ts'
import type { Occurrence } from './entry.ts'

type Finding = Pick<Occurrence, 'kind' | 'severity' | 'message'>

export const RECORDED_TABLES: ReadonlySet<string> = new Set([
  'services',
  'slotVolumes',
  'nodes',
  ...CHANNEL_TABLES,
])

const UPDATE_STATES: Readonly<Record<string, Finding>> = {
  completed: { kind: 'update-completed', severity: 'info', message: 'the update completed' },
  paused: { kind: 'update-paused', severity: 'warning', message: 'the update failed and paused' },
  rollback_started: { kind: 'rollback-started', severity: 'warning', message: 'rolling back' },
  rollback_completed: {
    kind: 'rollback-completed',
    severity: 'info',
    message: 'the rollback completed',
  },
  rollback_paused: {
    kind: 'rollback-paused',
    severity: 'warning',
    message: 'the rollback failed and paused',
  },
}

/** Call it while the change is being applied. Every manager gives its entry the same ID. */
export function occurrenceOf(
  store: Pick<StoreView, 'index' | 'get' | 'audit'>,
  change: Change,
): Occurrence | undefined {
  const shared = { id: `${change.id}-${store.index}`, isShared: true }
  if (change.table === 'channels') return channelResult(change, shared)
  if (change.table === 'services') {
    const subject = (change.after ?? change.before)?.spec.Name ?? ''
    const found = deployment(store, change)
    return found && { ...found, ...shared, subjectId: change.id, subject }
  }
  if (change.table === 'nodes' && change.before) {
    const subject = (change.after ?? change.before).description.hostname
    const found = nodeChange(change.before, change.after)
    return found && { ...found, ...shared, subjectId: change.id, subject }
  }
  if (change.table !== 'slotVolumes' || !change.after) return undefined
  const service = store.get('services', change.after.serviceId)
  const found = volumeFailover(change.before, change.after)
  return (
    found && service && { ...found, ...shared, subjectId: service.id, subject: service.spec.Name }
  )
}

function deployment(
  store: Pick<StoreView, 'index' | 'audit'>,
  { id, before, after }: Extract<Change, { table: 'services' }>,
): Finding | undefined {
  if (after === undefined) return { kind: 'service-removed', severity: 'info', message: 'removed' }
  if (before === undefined)
    return { kind: 'service-created', severity: 'info', message: `created with ${imageOf(after)}` }
  const state = after.updateStatus?.state ?? ''
  const progress = state === before.updateStatus?.state ? undefined : UPDATE_STATES[state]
  if (progress?.kind === 'rollback-started')
    return { ...progress, message: `${progress.message} to ${imageOf(after)}` }
  if (progress !== undefined) return progress
  if (before.specVersion === after.specVersion) return canaryStep(before, after)
  // The audit log names the changed fields without their values.
  const audited = store.audit().findLast(({ index }) => index === store.index)
  const fields = audited?.changes.find((each) => each.id === id)?.members ?? []
  return { kind: 'service-updated', severity: 'info', message: updateText(before, after, fields) }
}

function canaryStep(before: Service, { canary, updateStatus }: Service): Finding | undefined {
  if (updateStatus?.state !== 'updating' || canary?.state === before.canary?.state) return undefined
  const step = { severity: 'info', message: updateStatus.message } as const
  if (canary === undefined) return { kind: 'canary-promoted', ...step }
  return canary.state === 'waiting' ? { kind: 'canary-waiting', ...step } : undefined
}

/** The message describes the first two in words. The others only count a job's runs. */
const UNLISTED_FIELDS = new Set(['Image', 'Replicas', 'jobStatus', 'iteration', 'lastExecution'])

function updateText(before: Service, after: Service, fields: readonly string[]): string {
  const replicas = after.spec.Mode?.Replicated?.Replicas
  const isScaled = replicas !== undefined && replicas !== before.spec.Mode?.Replicated?.Replicas
  const hasNewImage = imageOf(before) !== imageOf(after)
  const others = fields.filter((field) => !UNLISTED_FIELDS.has(field))
  const parts = [
    ...(hasNewImage ? [`updated to ${imageOf(after)}`] : []),
    ...(isScaled ? [`scaled to ${pluralise(replicas, 'replica')}`] : []),
    ...(others.length > 0 ? [`changed ${others.join(', ')}`] : []),
  ]
  return parts.join('; ') || 'updated'
}

/** The digest is shortened, but kept, because a tag can move. */
function imageOf({ spec }: Service): string {
  return spec.TaskTemplate.ContainerSpec.Image.replace(/(sha256:[\da-f]{12})[\da-f]+$/, '$1')
}

function nodeChange(before: Node, after: Node | undefined): Finding | undefined {
  if (after === undefined) {
    const state = before.status.state === 'down' ? ' while it was down' : ''
    const message = `the node was removed from the swarm${state}`
    return { kind: 'node-removed', severity: 'warning', message }
  }
  const [from, to] = [before.spec.Availability, after.spec.Availability]
  if (from === to) return undefined
  const message = `availability changed from ${from} to ${to}`
  return { kind: 'availability-changed', severity: 'info', message }
}

/** A planned move takes the latest data along, and abandons nothing. */
function volumeFailover(before: SlotVolumes | undefined, after: SlotVolumes): Finding | undefined {
  if (before === undefined) return undefined
  const { current, abandoned, usedCopy, slot } = after
  if (!abandoned.some(({ nodeId }) => nodeId === before.current.nodeId)) return undefined
  if (current.nodeId === before.current.nodeId) return undefined
  const data =
    usedCopy === undefined
      ? 'without its latest data'
      : `with a copy of its data that was ${durationText(usedCopy.ageMs).toLowerCase()} old`
  const route = `from ${before.current.hostname} to ${current.hostname}`
  const message = `replica ${slot} moved ${route} ${data}`
  return { kind: 'volume-failover', severity: 'warning', message }
}
