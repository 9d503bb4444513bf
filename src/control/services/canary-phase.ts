/**
 * The first phase of an update of a service with `skein.update.first`. The command that changes the
 * spec begins it (`commands/canary-commands.ts`), so no pass ever sees the new spec without it.
 *
 *   updating │ offline │ unmatched ◄─► waiting ─time is up, or promoted─► an ordinary update
 *                    └── any canary fails ──┴─► an ordinary rollback
 *
 * The phase is stored, but its timer is not: the wait starts over under a new leader, and whenever
 * the phase leaves `waiting`.
 */
import { byName, nameList } from '../../base/wording.ts'
import {
  CANARY_WAIT_LABEL,
  canaryConstraint,
  canaryWaitMs,
} from '../../store/specs/canary-labels.ts'
import type { CanaryPhase, Service } from '../../store/tables/services.ts'
import { hostnameOf } from '../volumes/move-text.ts'
import type { CanarySlot } from '../plan/update-progress.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { updateSettings } from '../model/update-settings.ts'

/** Nothing is committed when a node that has not been marked as down is reachable again. */
const CONTACT_RETRY_MS = 1_000

/** The most nodes that a message names. */
const NAMES_MAX = 10

interface Status {
  readonly state: CanaryPhase['state']
  readonly message: string
}

/** Records the phase's state, or ends it once the wait is over. Returns whether it has ended. */
export function maybePromote(context: ServiceContext, slots: readonly CanarySlot[]): boolean {
  const { plan, service } = context
  const dueMs = promotionDueMs(context, slots)
  const isDue = dueMs <= plan.context.nowMs
  // A node is marked as down only after a grace period, which may be longer than the wait.
  const checksContact = isDue || service.canary?.state !== 'waiting'
  const silent = slots.flatMap((slot) => {
    const isSilent = checksContact && slot.state === 'running' && !hasContact(context, slot.nodeId)
    return isSilent ? slot.nodeId : []
  })
  if (silent.length > 0) plan.requeueAt(service.id, plan.context.nowMs + CONTACT_RETRY_MS)
  const status = statusOf(context, slots, silent)
  if (status.state === 'waiting' && isDue)
    return plan.maybePut('services', promoted(service, plan.context.at))
  if (status.state === 'waiting' && dueMs < Infinity) plan.requeueAt(service.id, dueMs)
  record(context, status)
  return false
}

/** Returns the service with its phase ended. `at` is for display only. */
export function promoted({ canary: _canary, ...service }: Service, at: string): Service {
  const startedAt = service.updateStatus?.startedAt ?? at
  const message = 'canaries promoted; update in progress'
  return { ...service, updateStatus: { state: 'updating', startedAt, message } }
}

/** Returns infinity unless a timed wait is running. It lasts at least for the monitoring period. */
function promotionDueMs(
  { service, observations }: ServiceContext,
  slots: readonly CanarySlot[],
): number {
  const waitMs = canaryWaitMs(service.spec.Labels)
  if (waitMs === undefined || service.canary?.state !== 'waiting') return Infinity
  let sinceMs = observations.canaryWaitSinceMs(service.id)
  for (const slot of slots) if (slot.state === 'running') sinceMs = Math.max(sinceMs, slot.sinceMs)
  return sinceMs + Math.max(waitMs, updateSettings(service).monitorMs)
}

function hasContact({ plan }: ServiceContext, nodeId: string): boolean {
  return plan.context.hasContact?.(nodeId) ?? true
}

function statusOf(
  { plan, service }: ServiceContext,
  slots: readonly CanarySlot[],
  silentIds: readonly string[],
): Status {
  const { Name: name, Labels: labels = {} } = service.spec
  const constraint = canaryConstraint(labels)
  if (slots.length === 0) {
    const message = `there are no canaries, because no task is on a node that meets ${constraint}`
    return { state: 'unmatched', message }
  }
  const downIds = slots.flatMap((slot) => (slot.state === 'offline' ? slot.nodeId : []))
  const names = [...new Set([...downIds, ...silentIds])].map((id) => hostnameOf(plan, id))
  if (names.length > 0) {
    const list = nameList(names.toSorted(byName), NAMES_MAX)
    return { state: 'offline', message: `waiting for offline or paused canary nodes: ${list}` }
  }
  if (slots.some(({ state }) => state === 'updating'))
    return { state: 'updating', message: `updating the canaries (${constraint})` }
  const next =
    canaryWaitMs(labels) === undefined
      ? `waiting for 'skein service promote ${name}'`
      : `the other tasks follow once they have run for ${labels[CANARY_WAIT_LABEL]}`
  return { state: 'waiting', message: `the canaries are running; ${next}` }
}

function record({ plan, service }: ServiceContext, { state, message }: Status): void {
  const { canary, updateStatus: last } = service
  if (canary === undefined || (canary.state === state && last?.message === message)) return
  const startedAt = last?.startedAt ?? plan.context.at
  const updateStatus = { state: 'updating', startedAt, message } as const
  plan.maybePut('services', { ...service, canary: { ...canary, state }, updateStatus })
}
