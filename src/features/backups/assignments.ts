/**
 * Decides which node backs up which volumes of a service, or the swarm's state.
 *
 * A standby's node has an assignment too, so that it holds the secret's key before a takeover.
 * restic does not create a repository atomically, so only the node of the oldest assignment creates
 * a shared one. Two secrets that describe the same new repository can still race.
 */
import { isDeepStrictEqual } from 'node:util'
import { identifierFrom } from '../../base/identifiers.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { specsInUse } from '../../control/model/canaries.ts'
import { isGlobal } from '../../control/model/service-mode.ts'
import { isAtSite } from '../../control/model/site-slots.ts'
import { claimsOf } from '../../control/volumes/claims.ts'
import {
  driverOptions,
  hasStarted,
  mountsWithData,
  volumeNames,
} from '../../control/model/task-volumes.ts'
import { backupLabelsOf, findBackupSecret } from '../../store/backup-secrets.ts'
import { features } from '../../store/features.ts'
import { BACKUP_KEY_LABEL, backupSchedule } from '../../store/specs/backup-labels.ts'
import { findPair, partnerOf } from '../../store/specs/standby.ts'
import { SWARM_STATE, type Backup, type BackupStatus } from '../../store/tables/backups.ts'
import type { Secret } from '../../store/tables/secrets.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { GRACE_MS_MIN, deadlines } from './deadlines.ts'
import { primaryBackupOf } from './duty.ts'

export interface AssignmentContext {
  /** The store with its specs decrypted. */
  readonly store: StoreView
  readonly leaderId: string
  readonly nowMs: number
  /** Encrypts a secret's key for a node. Returns undefined if the leader lacks the key. */
  readonly grant: (secret: Secret, nodeId: string) => string | undefined
}

type Placement = Pick<Backup, 'id' | 'nodeId' | 'slot' | 'volumes' | 'isStandby'>

interface Location extends Omit<Placement, 'id' | 'volumes'> {
  readonly used: readonly string[]
}

/** Returns the actions that bring the backups of a service, or of the state, up to date. */
export function assignBackups(context: AssignmentContext, serviceId: string): Action[] {
  const { store } = context
  const labels = backupLabelsOf(store, serviceId)
  const schedule = backupSchedule(labels)
  const stored = store.find('backups', 'serviceId', serviceId)
  if (schedule === undefined) return stored.map(removal)
  const service = store.get('services', serviceId)
  const placements = service ? volumePlacements(store, service) : [statePlacement(context)]
  const secret = findBackupSecret(store, labels)
  const keyIndex = findBackupSecret(store, labels, BACKUP_KEY_LABEL)?.meta.version ?? 0
  const writes = placements.flatMap((placement): Action[] => {
    const current = store.get('backups', placement.id)
    const secretId = secret?.id ?? ''
    const kept = current?.secretId === secretId && current.nodeId === placement.nodeId && current
    const secretKey =
      (kept && kept.secretKey) || (secret && context.grant(secret, placement.nodeId)) || ''
    // After the state's key has been rotated, the latest snapshot must not need the old one.
    const assignedIndex = kept && kept.assignedIndex >= keyIndex ? kept.assignedIndex : store.index
    const access = { secretId, secretKey, assignedIndex }
    const status = nextStatus(context, { ...placement, schedule }, current)
    const object = { ...placement, ...access, serviceId, schedule, status }
    if (current === undefined) return [{ type: 'create', table: 'backups', object }]
    if (isDeepStrictEqual({ ...object, meta: current.meta }, { ...current })) return []
    return [{ type: 'update', table: 'backups', object, version: current.meta.version }]
  })
  const ids = new Set(placements.map(({ id }) => id))
  return [...stored.filter(({ id }) => !ids.has(id)).map(removal), ...writes]
}

function removal({ id }: Backup): Action {
  return { type: 'remove', table: 'backups', id }
}

function nextStatus(
  { store, nowMs }: AssignmentContext,
  { schedule, isStandby }: Pick<Backup, 'schedule' | 'isStandby'>,
  current: Backup | undefined,
): BackupStatus {
  const hasNewRole = current !== undefined && current.isStandby !== isStandby
  if (current?.schedule === schedule && !hasNewRole) return current.status
  const known = hasNewRole ? lastOfPair(store, current) : current?.status
  const { dueMs, overdueMs } = deadlines(schedule, { lastMs: known?.last?.takenMs, nowMs })
  return { ...known, dueMs, overdueMs: Math.max(overdueMs, nowMs + GRACE_MS_MIN) }
}

/** A takeover keeps the later of the two nodes' snapshots, and neither of their errors. */
function lastOfPair(store: StoreView, backup: Backup): Pick<BackupStatus, 'last'> {
  const snapshots = [backup, primaryBackupOf(store, backup)].flatMap(
    (one) => one?.status.last ?? [],
  )
  return withoutUndefined({ last: snapshots.toSorted((a, b) => b.takenMs - a.takenMs)[0] })
}

/** The backup stays with its manager while that is up, so an election does not move it. */
function statePlacement({ store, leaderId }: AssignmentContext): Placement {
  const id = identifierFrom('backup', SWARM_STATE)
  const node = store.get('nodes', store.get('backups', id)?.nodeId ?? '')
  const isAble = node?.spec.Role === 'manager' && node.status.state === 'ready'
  return { id, nodeId: isAble ? node.id : leaderId, slot: 0, volumes: [] }
}

/** Replicas that use the same volumes on one node share a backup. */
function volumePlacements(store: StoreView, service: Service): Placement[] {
  if (service.awaitedVolumes !== undefined) return []
  const mounts = specsInUse(service)
    .flatMap(({ TaskTemplate }) => mountsWithData(TaskTemplate))
    .filter((mount) => Object.keys(driverOptions(mount)).length === 0)
  const placements = new Map<string, Placement>()
  const live = liveLocations(store, service)
  for (const { used, ...location } of [...live, ...standbyLocations(store, service, live)]) {
    const { nodeId, slot } = location
    const task = { id: '', serviceId: service.id, serviceName: service.spec.Name, nodeId, slot }
    // A volume that an update adds exists only once a task has used it.
    const volumes = volumeNames(store, task, mounts).filter((name) => used.includes(name))
    const id = identifierFrom('backup', [service.id, nodeId, ...volumes].join(' '))
    if (volumes.length === 0 || placements.has(id) || !store.get('nodes', nodeId)) continue
    placements.set(id, { ...location, id, volumes })
  }
  return [...placements.values()]
}

/** A standby gets its assignment in advance, because a takeover needs no leader. */
function standbyLocations(
  store: StoreView,
  { id }: Service,
  live: readonly Location[],
): Location[] {
  if (!features(store).standbyBackups) return []
  return live.flatMap((location): Location[] => {
    const pair = findPair(store, { serviceId: id, slot: location.slot })
    const nodeId = pair && partnerOf(pair, location.nodeId)
    return nodeId === undefined ? [] : [{ ...location, nodeId, isStandby: true }]
  })
}

/** The locations outlive their tasks, so idle jobs and services that are scaled down have them. */
function liveLocations(store: StoreView, { id, spec }: Service): Location[] {
  if (!isGlobal(spec)) {
    // The record of a node's former site may still name a volume that has since been replaced.
    const rank = ({ current, site }: SlotVolumes): number =>
      Number(!isAtSite(store.get('nodes', current.nodeId), site))
    const records = store
      .find('slotVolumes', 'serviceId', id)
      .toSorted((a, b) => rank(a) - rank(b) || a.slot - b.slot)
    return records.map((record) => {
      // A volume that a user has removed or given up is no longer the slot's data.
      const used = claimsOf(record).flatMap(({ name, choice }) => (choice === 'empty' ? [] : name))
      return { nodeId: record.current.nodeId, slot: record.slot, used }
    })
  }
  // A global service has no records, and its finished tasks may have been deleted.
  const tasks = store.find('tasks', 'serviceId', id).filter(hasStarted)
  const users = [
    ...store.find('backups', 'serviceId', id),
    ...tasks.map((task) => ({
      ...task,
      volumes: volumeNames(store, task, mountsWithData(task.spec)),
    })),
  ]
  return [...Map.groupBy(users, ({ nodeId }) => nodeId)].map(([nodeId, onNode]) => {
    return { nodeId, slot: 0, used: onNode.flatMap(({ volumes }) => volumes) }
  })
}
