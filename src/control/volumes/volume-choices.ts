/** An operator's decisions about the data of a service (`skein service accept-volumes`). */
import { SwarmError } from '../../base/errors.ts'
import { features } from '../../store/features.ts'
import { wantsStandby } from '../../store/specs/standby.ts'
import { firstVersion } from '../../store/specs/volume-version.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotVolumes, VolumeClaim } from '../../store/tables/slot-volumes.ts'
import { isTerminal, lacksData, missingVolumesOf, slotKey } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { TRANSACTION_ACTIONS_MAX, type Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { hasStopped, isUsable } from '../model/node-condition.ts'
import { isGlobal, replicasOf, serviceMode } from '../model/service-mode.ts'
import { isTrying } from '../state/pair-state.ts'
import {
  isPending,
  isStandby,
  isUnassigned,
  shouldRun,
  withoutStandbys,
} from '../model/task-state.ts'
import { claimsOf, reportOf, reportsNamed } from './claims.ts'
import { DISMISSED_MAX, withFields, writeRecords } from './copy-records.ts'
import { divergedVolumes, splitPartners } from './data-conflicts.ts'
import { acceptGlobalLosses, releaseGlobalTasks } from './global-volumes.ts'
import { nodeReference } from './move-text.ts'
import { allowsNode, sharersOf } from './partners.ts'
import { locationOn } from './reported-volumes.ts'
import { hasStarted } from '../model/task-volumes.ts'
import { volumeView } from './volume-records.ts'
import { isAtSite, onlySlot, siteOfSlot } from '../model/site-slots.ts'
import { isForeignVolume } from './site-volumes.ts'

export interface VolumeChoice {
  /** The slots that the choice applies to. If empty, those that are waiting for their data. */
  readonly slots: readonly number[]
  /** The node whose volumes the slots use from now on. If undefined, they start empty. */
  readonly node: Node | undefined
  /** Returns a new volume's ID. It must be the same for all partners, and for a retry. */
  readonly newVolumeId: (key: string) => string
}

/**
 * Returns the next batch of actions that clear the notices of a service and its partners. The
 * result is empty when no notices are left.
 */
export function acceptMoves(store: StoreView, serviceId: string): Action[] {
  const service = store.get('services', serviceId)
  if (service === undefined) return []
  if (isGlobal(service.spec)) return acceptGlobalLosses(store, service)
  const records = store
    .find('slotVolumes', 'serviceId', serviceId)
    .flatMap((record) => withSharers(store, service, record))
    .map((record) => withoutNotices(store, record))
  return writeRecords(store, records).slice(0, TRANSACTION_ACTIONS_MAX)
}

function withSharers(store: StoreView, service: Service, record: SlotVolumes): SlotVolumes[] {
  const sharers =
    record.slot === onlySlot(service, siteOfSlot(store, service, record.slot))
      ? sharersOf(volumeView(store), service.spec, record)
      : []
  return [record, ...sharers.map((sharer) => sharer.record)]
}

function withoutNotices(store: StoreView, record: SlotVolumes): SlotVolumes {
  const cleared = { renamed: undefined, usedCopy: undefined, replaced: undefined }
  const rest = withFields<SlotVolumes>({ ...record, abandoned: [] }, cleared)
  if (!features(store).volumeIdentities) return rest
  const { dismissedBranches = [], separate = [] } = record
  const branches = divergedVolumes(store, rest).map(({ version }) => version.branch)
  const names = splitPartners(store, record).flatMap((split) => split.names)
  return withFields(rest, {
    dismissedBranches: [...new Set([...dismissedBranches, ...branches])].slice(-DISMISSED_MAX),
    separate: [...new Set([...separate, ...names])],
  })
}

/**
 * Returns the actions that make slots, and their partners, continue with other data.
 * @throws NOT_FOUND, INVALID_ARGUMENT, FAILED_PRECONDITION
 */
export function chooseVolumes(store: StoreView, service: Service, choice: VolumeChoice): Action[] {
  const { node } = choice
  if (isGlobal(service.spec)) {
    if (choice.slots.length > 0) throw refusal(service, 'a global service has no slots; use --node')
    return releaseGlobalTasks(store, service, node?.id)
  }
  const actions = chosenRecords(store, service, choice).flatMap((own) => {
    const group = withSharers(store, service, own)
    // If the node lacks only some of the volumes, the others keep their data when starting empty.
    const missing = group.flatMap((record) => missingVolumes(store, record))
    const lacking = node ? [] : own.current.volumes.filter((name) => missing.includes(name))
    const names = lacking.length > 0 ? lacking : own.current.volumes
    return group.flatMap((record) => {
      assertCanChoose(store, record, node)
      const next = withChoice(store, record, names, choice)
      // A task on a lost node would otherwise bring the old data back when that node returns.
      const stops = liveTasks(store, record)
        .filter(hasStarted)
        .map(({ id }): Action => ({ type: 'desireTask', id, desiredState: 'shutdown' }))
      return [...writeRecords(store, [next]), ...stops]
    })
  })
  if (actions.length <= TRANSACTION_ACTIONS_MAX) return actions
  throw refusal(service, 'too many slots are waiting; choose some of them with --slot')
}

function chosenRecords(store: StoreView, service: Service, choice: VolumeChoice): SlotVolumes[] {
  const records = store.find('slotVolumes', 'serviceId', service.id)
  if (records.length === 0) throw refusal(service, 'it has no data on any node yet')
  const named = [...new Set(choice.slots)].map((slot) => {
    const record = records.find((candidate) => candidate.slot === slot)
    if (record === undefined) throw refusal(service, `slot ${slot} has no data on any node`)
    return record
  })
  if (named.length > 0) return named
  if (records.length === 1) return records
  const waiting = records.filter((record) => isWaitingForData(store, record))
  if (waiting.length === 1 || (waiting.length > 0 && choice.node === undefined)) return waiting
  const count = waiting.length === 0 ? 'no slot is' : 'several slots are'
  throw refusal(service, `${count} waiting for data; choose one with --slot`)
}

function isWaitingForData(store: StoreView, record: SlotVolumes): boolean {
  if (missingVolumes(store, record).length > 0) return true
  const home = store.get('nodes', record.current.nodeId)
  return liveTasks(store, record).some(isPending) && (home === undefined || !isUsable(home))
}

function liveTasks(store: StoreView, record: SlotVolumes): Task[] {
  return withoutStandbys(store.find('tasks', 'slot', slotKey(record)).filter(shouldRun))
}

function missingVolumes(store: StoreView, record: SlotVolumes): string[] {
  return liveTasks(store, record)
    .filter((task) => !hasStopped(store, task))
    .flatMap(missingVolumesOf)
}

function assertCanChoose(store: StoreView, record: SlotVolumes, node: Node | undefined): void {
  const service = store.get('services', record.serviceId)
  if (service === undefined) return
  const isRunning = store.find('tasks', 'slot', slotKey(record)).some((task) => {
    if (isUnassigned(task) || isTerminal(task.status.state) || hasStopped(store, task)) return false
    return isStandby(task) ? isTrying(task) : !lacksData(task)
  })
  if (isRunning) {
    const problem = `slot ${record.slot} is using its volumes on node ${record.current.hostname}`
    throw refusal(service, `${problem}; scale the service to 0 and let its task stop first`)
  }
  if (node === undefined) return
  const { hostname } = node.description
  const site = siteOfSlot(store, service, record.slot)
  if (!isAtSite(node, site))
    throw refusal(
      service,
      `slot ${record.slot} belongs to site ${site}, and node ${hostname} does not`,
    )
  if (
    site !== undefined &&
    record.current.volumes.some((name) => isForeignVolume(store, node.id, name))
  )
    throw refusal(service, `the data on node ${hostname} belongs to another site`)
  assertNotRenamed(store, service, record, node)
  if (!isUsable(node)) throw refusal(service, `node ${hostname} is down or drained`)
  if (!allowsNode(store, service, node.id))
    throw refusal(service, `its constraints exclude node ${hostname}; update them first`)
}

/** The user is after the node's old data, which a copy of the current data has displaced. */
function assertNotRenamed(
  store: StoreView,
  service: Service,
  record: SlotVolumes,
  { id }: Node,
): void {
  const { current, renamed = [], copies = [] } = record
  const kept = renamed.findLast(({ nodeId }) => nodeId === id)?.volumes[0]
  const name = current.volumes.find((volume) => kept?.startsWith(`${volume}-kept-`))
  const getsCopies = wantsStandby(service.spec.Labels) || copies.some(({ nodeId }) => nodeId === id)
  if (name === undefined || !getsCopies) return
  if (reportOf(store, id, name)?.state !== 'copy' || !reportOf(store, current.nodeId, name)) return
  const home = store.get('nodes', current.nodeId)
  if (home === undefined || !isUsable(home)) return
  const node = nodeReference(store, id)
  const problem =
    `volume ${name} on node ${node} is a copy of the current data, and the old data is in ${kept}; ` +
    `to return to it, first run: skein volume backup --node ${node} ${kept} | ` +
    `skein volume restore --node ${node} ${name}`
  throw refusal(service, problem)
}

/** Whether a task that has been told to stop may still be using the service's volumes. */
export function hasStoppingTasks(store: StoreView, { id, spec }: Service): boolean {
  const isScaledToZero = serviceMode(spec) === 'replicated' && replicasOf(spec) === 0
  return store.find('tasks', 'serviceId', id).some((task) => {
    return (isScaledToZero || !shouldRun(task)) && !hasStopped(store, task)
  })
}

/** The choice covers only `names`, so a partner keeps its claim to the volumes that are its own. */
function withChoice(
  store: StoreView,
  record: SlotVolumes,
  names: readonly string[],
  { node, newVolumeId }: VolumeChoice,
): SlotVolumes {
  const { nodeId, volumes } = record.current
  const claims = volumes.flatMap((name): VolumeClaim[] => {
    if (!names.includes(name)) return claimsOf(record).filter((claim) => claim.name === name)
    if (node !== undefined) return [{ name, choice: 'existing' }]
    return [{ name, version: firstVersion(newVolumeId(`${nodeId} ${name}`)), choice: 'empty' }]
  })
  if (node === undefined) return { ...withFields({ ...record, abandoned: [] }, RESET), claims }
  const current = locationOn(store, node.id, volumes)
  return { ...forgetting(store, record, node.id), current, claims }
}

const RESET = {
  move: undefined,
  copies: undefined,
  copyError: undefined,
  isMissing: undefined,
  isNodeRevoked: undefined,
  usedCopy: undefined,
  replaced: undefined,
}

/** The operator has chosen among the branches that exist now, so none of them is reported again. */
function forgetting(store: StoreView, record: SlotVolumes, chosenId: string): SlotVolumes {
  const branches = record.current.volumes
    .flatMap((name) => reportsNamed(store, name))
    .filter(({ nodeId, state }) => nodeId !== chosenId && state === 'live')
    .map(({ version }) => version.branch)
  const dismissed = new Set([...(record.dismissedBranches ?? []), ...branches])
  const dismissedBranches = [...dismissed].slice(-DISMISSED_MAX)
  return withFields<SlotVolumes>({ ...record, abandoned: [] }, { ...RESET, dismissedBranches })
}

function refusal({ spec }: Service, problem: string): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', `service "${spec.Name}": ${problem}`)
}

/** Returns the actions that keep any member from taking the place of a revoked node's volumes. */
export function distrustVolumes(store: StoreView, nodeId: string): Action[] {
  if (!features(store).volumeIdentities) return []
  const isNodeRevoked = true as const
  const records = store.list('slotVolumes').map((record) => {
    const earlier = record.earlier?.map((volume) => {
      return volume.nodeId === nodeId ? { ...volume, isNodeRevoked } : volume
    })
    return withFields(record, {
      earlier,
      ...(record.current.nodeId === nodeId && { isNodeRevoked }),
    })
  })
  return writeRecords(store, records).slice(0, TRANSACTION_ACTIONS_MAX)
}
