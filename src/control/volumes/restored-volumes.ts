/**
 * A backup contains no volume data, so a restored service with node-local volumes is put on hold.
 * It gets no tasks, because they would start on empty volumes and then block `volume restore`. The
 * user resumes the service once the data is in place. Nodes get new IDs in a new swarm, so
 * locations are saved by hostname.
 */
import { isDeepStrictEqual } from 'node:util'
import { defined } from '../../base/assert.ts'
import type { SwarmError } from '../../base/errors.ts'
import { shellWord } from '../../base/wording.ts'
import { SITE_LABEL } from '../../store/specs/node-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { includes } from '../../store/specs/volume-version.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { SavedVolumes, Service } from '../../store/tables/services.ts'
import { slotVolumesId } from '../../store/tables/slot-volumes.ts'
import { isUnchangedCopy } from '../../store/tables/volumes.ts'
import { TRANSACTION_ACTIONS_MAX, type Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsConstraintExpressions } from '../model/constraints.ts'
import { isEligible } from '../model/eligible-nodes.ts'
import { serviceError } from '../model/messages.ts'
import { replicasOf, serviceMode } from '../model/service-mode.ts'
import { isAtSite, nodesAt, siteOfSlot } from '../model/site-slots.ts'
import { formatVolumes, localVolumeNames } from '../model/task-volumes.ts'
import { reportOf, reportsNamed } from './claims.ts'
import { assumedVersion } from './lagging-reports.ts'
import { storable } from './older-formats.ts'
import { findSlotData } from './volume-records.ts'
import { isGroupAnchor } from '../../store/specs/single-host.ts'

/** Nodes that a user chose for the slots of a service, instead of the saved ones. */
interface ChosenNodes {
  readonly bySlot: ReadonlyMap<number, Node>
  readonly others: Node | undefined
}

/** Returns the current location of each slot's data. */
export function saveVolumes(store: StoreView, service: Service): readonly SavedVolumes[] {
  if (service.awaitedVolumes !== undefined) return service.awaitedVolumes
  const records = store.find('slotVolumes', 'serviceId', service.id)
  const locations = new Map(records.map(({ slot, current }) => [slot, current]))
  // Swarms in older formats have no `slotVolumes` records, so fall back to the task history.
  for (const task of store.find('tasks', 'serviceId', service.id)) {
    const current = locations.get(task.slot) ?? findSlotData(store, task)?.current
    if (current !== undefined) locations.set(task.slot, current)
  }
  const saved = [...locations].map(([slot, { nodeId, hostname, volumes }]) => {
    return { slot, hostname: store.get('nodes', nodeId)?.description.hostname ?? hostname, volumes }
  })
  return saved.toSorted((a, b) => a.slot - b.slot)
}

/**
 * Returns the volumes that a restored service waits for, or undefined if it has no node-local
 * volumes. Backups from release 0.2.0 contain no locations, so their volumes get an empty hostname.
 */
export function awaitedVolumes(
  spec: ServiceSpec,
  saved: readonly SavedVolumes[] | undefined,
): readonly SavedVolumes[] | undefined {
  const volumes = withData(localVolumeNames(spec))
  if (volumes.length === 0) return undefined
  if (saved !== undefined)
    return saved.map((slot) => ({ ...slot, volumes: withData(slot.volumes) }))
  const length = serviceMode(spec) === 'replicated' ? replicasOf(spec) : 0
  return Array.from({ length }, (_, index) => ({ slot: index + 1, hostname: '', volumes }))
}

function withData(names: readonly string[]): string[] {
  return names.filter((name) => !isGroupAnchor(name))
}

/** Explains to the user why a service is on hold. Returns undefined if it is not. */
export function holdReason(service: Pick<Service, 'spec' | 'awaitedVolumes'>): string | undefined {
  const { spec, awaitedVolumes: awaited } = service
  if (awaited === undefined) return undefined
  const known = awaited.filter(({ hostname }) => hostname !== '')
  const byHost = Map.groupBy(known, ({ hostname }) => hostname)
  const locations = [...byHost].map(([hostname, slots]) => {
    return `${formatVolumes([...new Set(slots.flatMap(({ volumes }) => volumes))])} on ${hostname}`
  })
  const data = locations.length > 0 ? locations.join('; ') : formatVolumes(localVolumeNames(spec))
  return `restored from a backup and waiting for ${data}`
}

/** Tells the user how to resume a service that is on hold. */
export function holdAdvice(name: string): string {
  return `restore the volumes that no node has, then run: skein service resume ${name}`
}

/**
 * Rejects updates to a service on hold, since they could not finish. Changing the constraints is
 * allowed, because a constraint that names a lost node would otherwise make it impossible to resume
 * the service.
 */
export function assertNotOnHold(service: Service, next: ServiceSpec): void {
  const reason = holdReason(service)
  if (reason === undefined) return
  if (!isDeepStrictEqual(constraintsOf(service.spec), constraintsOf(next))) return
  throw serviceError(
    service.spec,
    `${reason}; ${holdAdvice(service.spec.Name)}`,
    'FAILED_PRECONDITION',
  )
}

/**
 * Returns the next batch of actions that resume a service. The batches record where each slot's
 * data is, and the last batch ends the hold. The result is empty if the service is not on hold.
 * @throws FAILED_PRECONDITION if a slot's node is missing or cannot run it; INVALID_ARGUMENT
 */
export function resumeService(store: StoreView, service: Service, chosen: ChosenNodes): Action[] {
  const { meta, awaitedVolumes: awaited, ...resumed } = service
  if (awaited === undefined) return []
  assertSlotsExist(service, chosen)
  const hostnames = new Set(store.list('nodes').map(({ description }) => description.hostname))
  const records = awaited.flatMap((saved): Action[] => {
    const { slot, volumes } = saved
    const choice = chosen.bySlot.get(slot) ?? chosen.others
    const site = siteOfSlot(store, service, slot)
    // A site that has closed must not hold up the others. If it returns, it finds its volumes.
    const isClosed = site !== undefined && nodesAt(store, site).length === 0
    if (isClosed && !hostnames.has(saved.hostname) && !chosen.bySlot.has(slot)) return []
    const node = pickHome(store, service, saved, choice)
    const id = slotVolumesId(service.spec.Name, slot)
    const current = { nodeId: node.id, hostname: node.description.hostname, volumes }
    const claims = volumes.map((name) => ({ name, choice: 'existing' as const }))
    const record = { id, serviceId: service.id, slot, current, abandoned: [] }
    const object = storable(store, choice ? { ...record, claims } : record)
    const stored = store.get('slotVolumes', id)
    if (stored === undefined) return [{ type: 'create', table: 'slotVolumes', object }]
    if (stored.serviceId === service.id && stored.current.nodeId === node.id) return []
    return [{ type: 'update', table: 'slotVolumes', object, version: stored.meta.version }]
  })
  records.push({ type: 'update', table: 'services', object: resumed, version: meta.version })
  return records.slice(0, TRANSACTION_ACTIONS_MAX)
}

/**
 * Returns the nodes with the saved hostname, unless the volumes have left them since the backup.
 * Returns undefined if that node has only a copy, and no member has the original.
 */
function withLatestData(store: StoreView, saved: SavedVolumes): readonly Node[] | undefined {
  const nodes = store.list('nodes').filter((node) => node.description.hostname === saved.hostname)
  const copy = nodes
    .flatMap(({ id }) => saved.volumes.flatMap((name) => reportOf(store, id, name) ?? []))
    .find(isUnchangedCopy)
  if (copy === undefined) return nodes
  const [original, rival] = reportsNamed(store, copy.name).filter((report) => {
    return report.state === 'live' && includes(assumedVersion(report), copy.version)
  })
  return original && !rival ? [defined(store.get('nodes', original.nodeId), 'a member')] : undefined
}

function assertSlotsExist(
  { spec, awaitedVolumes: awaited = [] }: Service,
  chosen: ChosenNodes,
): void {
  const { bySlot, others } = chosen
  const unknown = bySlot.keys().find((slot) => !awaited.some((saved) => saved.slot === slot))
  if (unknown === undefined && (others === undefined || awaited.length > 0)) return
  const slots = unknown === undefined ? 'any slot' : `slot ${unknown}`
  throw serviceError(spec, `the backup has no volumes for ${slots}, so --node does not apply`)
}

/**
 * Returns the only candidate node that can run the slot, and throws if there is not exactly one. On
 * any other node, the slot would start without its data.
 */
function pickHome(store: StoreView, service: Service, saved: SavedVolumes, choice?: Node): Node {
  const { hostname, slot, volumes } = saved
  const refusal = (problem: string): SwarmError => {
    const advice = `name the node that has the data with --node ${slot}=NODE`
    const text = `${formatVolumes(volumes)} of slot ${slot}: ${problem} ${advice}`
    return serviceError(service.spec, text, 'FAILED_PRECONDITION')
  }
  const candidates = choice ? [choice] : withLatestData(store, saved)
  if (candidates === undefined) {
    const problem = `node ${hostname} has only a copy, so newer data may be on another node`
    throw refusal(`${problem}; join that node, or`)
  }
  const name = candidates[0]?.description.hostname
  if (name === undefined) {
    if (hostname === '') throw refusal('the backup does not record a node;')
    throw refusal(`node ${hostname} is not in this swarm; join it, or`)
  }
  const site = siteOfSlot(store, service, saved.slot)
  const local = candidates.filter((node) => isAtSite(node, site))
  const relabel = `give it the label ${SITE_LABEL}=${site}`
  if (local.length === 0) throw refusal(`node ${name} is not at site ${site}; ${relabel}, or`)
  const [home, duplicate] = local.filter((node) => {
    return node.status.state === 'ready' && isEligible(store, service, node)
  })
  if (duplicate !== undefined) throw refusal(`several nodes are named ${name};`)
  if (home !== undefined) return home
  const flags = constraintsOf(service.spec)
    .filter((constraint) => local.some((node) => !meetsConstraintExpressions([constraint], node)))
    .map((constraint) => `--constraint-rm ${shellWord(constraint)}`)
  if (flags.length === 0) throw refusal(`node ${name} is down or drained; make it available, or`)
  const update = `skein service update --detach ${flags.join(' ')} ${service.spec.Name}`
  throw refusal(`node ${name} is excluded by a constraint; remove that (${update}), or`)
}

function constraintsOf({ TaskTemplate }: ServiceSpec): readonly string[] {
  return (TaskTemplate.Placement?.Constraints ?? []).toSorted()
}
