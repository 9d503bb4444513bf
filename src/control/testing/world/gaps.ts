/** Finds the slots that are not running although they could. Every excuse is listed here. */
import { usersOf } from '../../model/shared-volumes.ts'
import { siteOf } from '../../../store/specs/node-labels.ts'
import { isPinned } from '../../../store/specs/service-labels.ts'
import { replicasPerSite } from '../../../store/specs/site-replicas.ts'
import { findPair } from '../../../store/specs/standby.ts'
import { COPY_AGE_LABEL } from '../../../store/specs/volume-failover.ts'
import type { Node } from '../../../store/tables/nodes.ts'
import type { Service } from '../../../store/tables/services.ts'
import type { SlotVolumes } from '../../../store/tables/slot-volumes.ts'
import { lacksData, type Task } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import { isCanaryNode, isOnTrial, promotedService } from '../../model/canaries.ts'
import { isUsable } from '../../model/node-condition.ts'
import { isGlobal, isJob, replicasOf } from '../../model/service-mode.ts'
import { unmetDependency } from '../../state/site-dependencies.ts'
import { isUnassigned, shouldRun, withoutStandbys } from '../../model/task-state.ts'
import { findNotice } from '../notices.ts'
import { hasOneSlot } from '../../volumes/partners.ts'
import {
  hasCapacity,
  recordOf,
  sharers,
  suits,
  takesDataAlong,
  volumeOf,
  waitsForData,
  type Place,
} from './eligible-nodes.ts'
import type { World } from './world.ts'

/** A slot that a service should have. One without tasks has no number yet, and gets -1. */
export interface WantedSlot extends Place {
  readonly name: string
  /** The nodes on which it may run. */
  readonly nodes: readonly Node[]
  /** The tasks that should run, without the standby. */
  readonly tasks: readonly Task[]
}

/** Lists the slots that the spec asks for, and any others that have a task which should run. */
export function wantedSlots({ swarm }: World, service: Service): WantedSlot[] {
  const { spec } = service
  const live = withoutStandbys(swarm.tasks(service.id).filter(shouldRun))
  return groupsOf(swarm.store, service).flatMap(({ nodes, site, count, has }) => {
    const tasksBySlot = [...Map.groupBy(live.filter(has), ({ slot }) => slot)]
    // A job needs only the tasks that it has not completed.
    const length = isJob(spec) ? 0 : Math.max(0, count - tasksBySlot.length)
    const empty = Array.from({ length }, (): [number, Task[]] => [isGlobal(spec) ? 0 : -1, []])
    return [...tasksBySlot, ...empty].map(([slot, tasks]) => {
      const name = `${spec.Name}.${slot || nodes[0]?.id}${site ? ` at site ${site}` : ''}`
      return { service, slot, site, name, nodes, tasks }
    })
  })
}

interface Group {
  readonly nodes: readonly Node[]
  readonly site?: string
  readonly count: number
  readonly has: (task: Task) => boolean
}

/** Returns the sets of nodes that each run their own number of the service's replicas. */
export function groupsOf(store: StoreView, service: Service): Group[] {
  const { spec } = service
  const nodes = store.list('nodes').filter((node) => suits({ service, slot: 0 }, node))
  if (isGlobal(spec))
    return nodes.map((node) => ({ nodes: [node], count: 1, has: (t) => t.nodeId === node.id }))
  const count = replicasPerSite(store, spec)
  if (count === undefined) return [{ nodes, count: replicasOf(spec), has: () => true }]
  return [...Map.groupBy(nodes, siteOf)]
    .filter(([site]) => site !== '')
    .map(([site, members]) => {
      return { nodes: members, site, count, has: (task) => siteOfTask(store, task) === site }
    })
}

/** A task gets its site only some time after its service has got the label. */
function siteOfTask(store: StoreView, { site, nodeId }: Task): string {
  return site ?? siteOf(store.get('nodes', nodeId))
}

/** Whether one of the slot's tasks is really running on a node that the leader can reach. */
export function isServed(world: World, { tasks }: WantedSlot): boolean {
  return world.containers.some(({ id, nodeId, status }) => {
    const isReachable = !world.swarm.unreachable.has(nodeId)
    return status.state === 'running' && isReachable && tasks.some((task) => task.id === id)
  })
}

type Excuse = (world: World, slot: WantedSlot, isSettled: (node: Node) => boolean) => boolean

const EXCUSES: Record<string, Excuse> = {
  'another service holds its port'({ swarm: { store } }, { service }) {
    const requested = service.spec.EndpointSpec?.Ports?.[0]?.PublishedPort
    const others = store.list('services').filter(({ id }) => id !== service.id)
    const ports = others.flatMap(({ endpoint }) => endpoint?.ports ?? [])
    return ports.some(({ publishedPort }) => publishedPort === requested)
  },
  'its site waits for a dependency': ({ swarm }, { service, site }) =>
    site !== undefined && unmetDependency(swarm.store, service, site) !== undefined,
  'its image or its node keeps failing'({ swarm, nodes }, { service, slot, tasks }) {
    const history = swarm.tasks(service.id).filter((task) => task.slot === slot)
    return (
      tasks.some(({ spec }) => swarm.behaviours.has(spec.ContainerSpec.Image)) ||
      history.some(({ nodeId }) => swarm.store.get('nodes', nodeId) && nodes.get(nodeId)?.defect)
    )
  },
  /** The takeover rule waits for minutes unless a ready standby finds its partner off. */
  'its pair has yet to decide'(world, { service, slot }, isSettled) {
    const { store, poweredOff, unreachable } = world.swarm
    const pair = findPair(store, { serviceId: service.id, slot })
    if (pair === undefined) return false
    const { primaryNodeId: primary, standbyNodeId: standby } = pair
    const [node, side] = [store.get('nodes', standby), world.node(standby).sides.values()]
    const isReady = side.some((each) => each.pair.id === pair.id && each.report.isReady)
    if (poweredOff.has(primary) && isReady && node !== undefined && isSettled(node))
      return world.split.has(standby) || world.node(standby).defect !== undefined
    return [primary, standby].some((id) => unreachable.has(id) || world.split.has(id))
  },
  /** A job follows the pair whose volume it shares, and never moves it. */
  "its constraints exclude its pair's primary"({ swarm: { store } }, slot) {
    const homeId = recordOf(store, slot)?.current.nodeId
    if (!isJob(slot.service.spec) || slot.nodes.some(({ id }) => id === homeId)) return false
    return sharers(store, slot.service)
      .flatMap(({ id }) => store.find('tasks', 'serviceId', id).filter(shouldRun))
      .some(({ standby }) => standby !== undefined && standby.partnerNodeId === homeId)
  },
  'an operator has to choose its data'({ swarm: { store } }, slot) {
    const record = recordOf(store, slot)
    if (slot.slot === 0) return waitsForData(slot.service) && slot.tasks.some(lacksData)
    return record !== undefined && findNotice(store, record, 'volume-missing') !== undefined
  },
  /** A real node would give up the download, and reject the task. */
  'its partner is stuck in a download'({ swarm }, { service, tasks }) {
    const hangs = (task: Task): boolean =>
      !isUnassigned(task) && swarm.behaviours.get(task.spec.ContainerSpec.Image) === 'wait'
    return sharers(swarm.store, service).some(({ id, spec }) => {
      const reason = `waiting for service ${spec.Name}, which shares`
      const isAwaited = tasks.some(({ status }) => status.err?.startsWith(reason))
      return isAwaited && swarm.tasks(id).filter(shouldRun).some(hangs)
    })
  },
  'no node can take it': (world, slot, isSettled) => !hasDestination(world, slot, isSettled),
}

/** `isSettled` is false for a node that may still be waiting for others that were down with it. */
export function excuseFor(...args: Parameters<Excuse>): string | undefined {
  return Object.entries(EXCUSES).find(([, applies]) => applies(...args))?.[0]
}

function hasDestination(...[world, slot, isSettled]: Parameters<Excuse>): boolean {
  const { store, unreachable } = world.swarm
  const { service, tasks } = slot
  const isCanary = tasks.some((task) => isUnassigned(task) && isOnTrial(service, task))
  // A standby does not make way while its primary is unreachable, because it may have to take over.
  const load = store.list('tasks').map((task) => {
    const { standby, ...ordinary } = task
    return standby !== undefined && unreachable.has(standby.partnerNodeId) ? ordinary : task
  })
  const usable = slot.nodes.filter((node) => {
    const isAllowed = !isCanary || isCanaryNode(service, node)
    const isUp = isUsable(node) && !unreachable.has(node.id)
    return isAllowed && isUp && hasCapacity(store, slot, node, load)
  })
  // The scheduler has already found a node, which must then start the task.
  const placed = tasks.filter((task) => !isUnassigned(task) && task.status.state !== 'running')
  if (placed.some(({ nodeId }) => usable.some(({ id }) => id === nodeId))) return true
  const open = usable.filter((node) => node.spec.Availability === 'active' && isSettled(node))
  const { spec: TaskTemplate = promotedService(service).spec.TaskTemplate } = tasks.at(-1) ?? {}
  const name = volumeOf({ ...service.spec, TaskTemplate })?.replace(
    '{{.Task.Slot}}',
    String(slot.slot),
  )
  if (name === undefined || slot.slot <= 0) return open.length > 0
  const record = recordOf(store, slot)
  const home = usable.find(({ id }) => id === record?.current.nodeId)
  if (home && record?.current.volumes.includes(name) && !isGroupLeaving(store, home, name))
    return true
  if (isFirstUser(world, slot, name)) return open.length > 0
  return open.some((node) => mayTakeData(world, slot, { name, record, node }))
}

/** Whether the slot has no data to wait for, and no other slot's data to follow or to avoid. */
function isFirstUser({ swarm: { store }, disks }: World, slot: WantedSlot, name: string): boolean {
  const isNear = (site: string | undefined): boolean => (site ?? slot.site) === (slot.site ?? site)
  const records = store.find('slotVolumes', 'name', name).filter(({ site }) => isNear(site))
  const holders = store.list('nodes').filter(({ id }) => disks.volumes.has(`${id}/${name}`))
  if (recordOf(store, slot) || records[0] || holders.map(siteOf).some(isNear)) return false
  return sharers(store, slot.service)
    .flatMap(({ id }) => store.find('tasks', 'serviceId', id))
    .every((task) => isUnassigned(task) || !shouldRun(task) || !isNear(task.site))
}

/** Slots that share a volume wait for each other if one of them has to take it off its node. */
function isGroupLeaving(store: StoreView, home: Node, name: string): boolean {
  const places = store.find('slotVolumes', 'nodeId', home.id).flatMap((record) => {
    const service = store.get('services', record.serviceId)
    const { slot, site, current } = record
    return service && current.volumes.includes(name) ? { service, slot, site } : []
  })
  const mustLeave = places.some((place) => !suits(place, home) || !hasCapacity(store, place, home))
  return mustLeave && places.some(({ service }) => takesDataAlong(service))
}

/** Whether the rules for volumes leave no doubt that the slot may go to a node without its data. */
function mayTakeData(
  { swarm: { store, unreachable }, disks }: World,
  slot: WantedSlot,
  { name, record, node }: { name: string; record: SlotVolumes | undefined; node: Node },
): boolean {
  const group = sharers(store, slot.service)
  const hasCopy = record?.copies?.some((c) => c.nodeId === node.id && !c.isLeftover) === true
  // Other data under that name may belong to another replica or site.
  if (disks.volumes.has(`${node.id}/${name}`) && !hasCopy) return false
  // A service whose update to another volume is stuck still uses this one, and keeps it in place.
  const users = record ? usersOf(store, record.current.nodeId, [name]).filter(shouldRun) : []
  if (users.some(({ serviceId }) => !group.some(({ id }) => id === serviceId))) return false
  if (!canLeave(slot, group, node)) return false
  if (!group.some(waitsForData)) return true
  if (group.some(({ spec }) => isPinned(spec.Labels) || spec.Labels?.[COPY_AGE_LABEL])) return false
  const home = record && store.get('nodes', record.current.nodeId)
  if (home === undefined) return hasCopy
  return !unreachable.has(home.id) || (hasCopy && home.spec.Availability !== 'drain')
}

/** Slots that use the same files need a node with space for all, or block each other's moves. */
function canLeave({ service: { spec } }: Place, group: readonly Service[], node: Node): boolean {
  if (group.length === 1) return hasOneSlot(spec) || volumeOf(spec)?.includes('{{') === true
  return group.every((each) => hasOneSlot(each.spec) && needsNothing(each, node))
}

function needsNothing(service: Service, node: Node): boolean {
  const { TaskTemplate, EndpointSpec } = service.spec
  const isSmall = TaskTemplate.Resources === undefined && EndpointSpec?.Ports?.length === 1
  return isSmall && suits({ service, slot: 0 }, node)
}
