/** An operator's decisions about the data of a service (`skein service accept-volumes`). */
import { wantsStandby } from '../../store/specs/standby.ts'
import { firstVersion } from '../../store/specs/volume-version.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotVolumes, VolumeClaim } from '../../store/tables/slot-volumes.ts'
import { lacksData, missingVolumesOf, slotKey } from '../../store/tables/tasks.ts'
import { TRANSACTION_ACTIONS_MAX, type Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { hasStopped, isUsable } from '../model/node-condition.ts'
import { isGlobal, replicasOf, serviceMode } from '../model/service-mode.ts'
import { isAtSite, onlySlot } from '../model/site-slots.ts'
import { isPending, isStandby, shouldRun } from '../model/task-state.ts'
import { hasStarted } from '../model/task-volumes.ts'
import { isTrying } from '../state/pair-state.ts'
import { claimsOf, reportOf, reportsNamed } from './claims.ts'
import { ON_NEW_NODE, locationOn, withDismissed, withFields, writeRecords } from './copy-records.ts'
import { divergedVolumes, splitPartners, waitsForGroup } from './data-conflicts.ts'
import { acceptGlobalLosses, refusal, releaseGlobalTasks } from './global-volumes.ts'
import { nodeReference } from './move-text.ts'
import { allowsNode } from './partners.ts'
import { isForeignVolume } from './reported-volumes.ts'
import { dataOfService, type SlotDataView } from './slot-data.ts'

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
export function acceptNotices(store: StoreView, serviceId: string): Action[] {
  const service = store.get('services', serviceId)
  if (service === undefined) return []
  if (isGlobal(service.spec)) return acceptGlobalLosses(store, service)
  const records = dataOfService(store, service).flatMap(withSharers).map(withoutNotices)
  return writeRecords(store, records).slice(0, TRANSACTION_ACTIONS_MAX)
}

function withSharers(data: SlotDataView): SlotDataView[] {
  return data.slot === onlySlot(data.service, data.site) ? [data, ...data.sharers] : [data]
}

function withoutNotices(data: SlotDataView): SlotVolumes {
  const { store, record } = data
  const names = splitPartners(data).flatMap((split) => split.names)
  const separate = [...new Set([...(record.separate ?? []), ...names])]
  const cleared = { renamed: undefined, usedCopy: undefined, replaced: undefined, separate }
  const rest = withFields<SlotVolumes>({ ...record, abandoned: [] }, cleared)
  const branches = divergedVolumes(store, rest).map(({ version }) => version.branch)
  return withDismissed(rest, branches)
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
  const actions = chosenSlots(store, service, choice).flatMap((own) => {
    const member = node ? undefined : waitsForGroup(own)?.service.spec.Name
    if (member !== undefined)
      throw refusal(service, `it has no data, and stays with service ${member}; name that one`)
    const group = withSharers(own)
    // If the node lacks only some of the volumes, the others keep their data when starting empty.
    const missing = group.flatMap(missingVolumes)
    const lacking = node ? [] : own.current.volumes.filter((name) => missing.includes(name))
    const names = lacking.length > 0 ? lacking : own.current.volumes
    return group.flatMap((data) => {
      assertUnused(data)
      if (node !== undefined) assertCanUse(data, node)
      const next = withChoice(data, names, choice)
      // A task on a lost node would otherwise bring the old data back when that node returns.
      const stops = data.tasks
        .filter((task) => shouldRun(task) && hasStarted(task))
        .map(({ id }): Action => ({ type: 'desireTask', id, desiredState: 'shutdown' }))
      return [...writeRecords(store, [next]), ...stops]
    })
  })
  if (actions.length <= TRANSACTION_ACTIONS_MAX) return actions
  throw refusal(service, 'too many slots are waiting; choose some of them with --slot')
}

function chosenSlots(store: StoreView, service: Service, choice: VolumeChoice): SlotDataView[] {
  const all = dataOfService(store, service)
  if (all.length === 0) throw refusal(service, 'it has no data on any node yet')
  const named = [...new Set(choice.slots)].map((slot) => {
    const data = all.find((candidate) => candidate.slot === slot)
    if (data === undefined) throw refusal(service, `slot ${slot} has no data on any node`)
    return data
  })
  if (named.length > 0) return named
  if (all.length === 1) return all
  const waiting = all.filter((data) => {
    return missingVolumes(data).length > 0 || (data.tasks.some(isPending) && !data.isNodeUsable)
  })
  if (waiting.length === 1 || (waiting.length > 0 && choice.node === undefined)) return waiting
  const count = waiting.length === 0 ? 'no slot is' : 'several slots are'
  throw refusal(service, `${count} waiting for data; choose one with --slot`)
}

function missingVolumes({ store, tasks }: SlotDataView): string[] {
  return tasks
    .filter((task) => shouldRun(task) && !hasStopped(store, task))
    .flatMap(missingVolumesOf)
}

function assertUnused({ store, service, slot, record }: SlotDataView): void {
  const isRunning = store.find('tasks', 'slot', slotKey(record)).some((task) => {
    return !hasStopped(store, task) && (isStandby(task) ? isTrying(task) : !lacksData(task))
  })
  if (!isRunning) return
  const problem = `slot ${slot} is using its volumes on node ${record.current.hostname}`
  throw refusal(service, `${problem}; scale the service to 0 and let its task stop first`)
}

function assertCanUse(data: SlotDataView, node: Node): void {
  const { store, service, slot, site, current } = data
  const { hostname } = node.description
  if (!isAtSite(node, site))
    throw refusal(service, `slot ${slot} belongs to site ${site}, and node ${hostname} does not`)
  if (site !== undefined && current.volumes.some((name) => isForeignVolume(store, node.id, name)))
    throw refusal(service, `the data on node ${hostname} belongs to another site`)
  assertNotRenamed(data, node)
  if (!isUsable(node)) throw refusal(service, `node ${hostname} is down or drained`)
  if (!allowsNode(store, service, node.id))
    throw refusal(service, `its constraints exclude node ${hostname}; update them first`)
}

/** The user is after the node's old data, which a copy of the current data has displaced. */
function assertNotRenamed(
  { store, service, record, isNodeUsable }: SlotDataView,
  { id }: Node,
): void {
  const { current, renamed = [], copies = [] } = record
  const kept = renamed.findLast(({ nodeId }) => nodeId === id)?.volumes[0]
  const name = current.volumes.find((volume) => kept?.startsWith(`${volume}-kept-`))
  const getsCopies = wantsStandby(service.spec.Labels) || copies.some(({ nodeId }) => nodeId === id)
  if (name === undefined || !getsCopies || !isNodeUsable) return
  if (reportOf(store, id, name)?.state !== 'copy' || !reportOf(store, current.nodeId, name)) return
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
  data: SlotDataView,
  names: readonly string[],
  choice: VolumeChoice,
): SlotVolumes {
  const [{ store, record }, { node, newVolumeId }] = [data, choice]
  const { nodeId, volumes } = record.current
  const claims = volumes.flatMap((name): VolumeClaim[] => {
    if (!names.includes(name)) return claimsOf(record).filter((claim) => claim.name === name)
    if (node !== undefined) return [{ name, choice: 'existing' }]
    return [{ name, version: firstVersion(newVolumeId(`${nodeId} ${name}`)), choice: 'empty' }]
  })
  const reset = { ...ON_NEW_NODE, copies: undefined, usedCopy: undefined, replaced: undefined }
  const next = { ...withFields(record, reset), abandoned: [], claims }
  if (node === undefined) return next
  // The operator has chosen among the branches that exist now, so none of them is reported again.
  const branches = volumes
    .flatMap((name) => reportsNamed(store, name))
    .filter((report) => report.nodeId !== node.id && report.state === 'live')
    .map(({ version }) => version.branch)
  return { ...withDismissed(next, branches), current: locationOn(store, node.id, volumes) }
}

/** Returns the actions that keep any member from taking the place of a revoked node's volumes. */
export function distrustVolumes(store: StoreView, nodeId: string): Action[] {
  const isNodeRevoked = true as const
  const records = store.list('slotVolumes').map((record) => {
    const earlier = record.earlier?.map((volume) => {
      return volume.nodeId === nodeId ? { ...volume, isNodeRevoked } : volume
    })
    const own = record.current.nodeId === nodeId && { isNodeRevoked }
    return withFields(record, { earlier, ...own })
  })
  return writeRecords(store, records).slice(0, TRANSACTION_ACTIONS_MAX)
}
