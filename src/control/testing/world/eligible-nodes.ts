/** Works out naively, from the store and the disks, whether a slot has anywhere to run. */
import { siteOf } from '../../../store/specs/node-labels.ts'
import { isPinned, movesVolumes } from '../../../store/specs/service-labels.ts'
import type { ServiceSpec } from '../../../store/specs/spec.ts'
import { wantsStandby } from '../../../store/specs/standby.ts'
import { COPY_AGE_LABEL } from '../../../store/specs/volume-failover.ts'
import type { Node } from '../../../store/tables/nodes.ts'
import type { Service } from '../../../store/tables/services.ts'
import { slotVolumesId, type SlotVolumes } from '../../../store/tables/slot-volumes.ts'
import { holdsResources, type Task } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import { specsInUse } from '../../model/canaries.ts'
import { meetsConstraintExpressions } from '../../model/constraints.ts'
import { isStandby, isUnassigned, shouldRun } from '../../model/task-state.ts'

const MACVLAN_ADDRESSES = 5
/** A node's subnet has 29 addresses, and those of tasks that have just ended are used last. */
const NODE_ADDRESSES = 29

/** A slot of a service. A global service has the number 0 on every node. */
export interface Place {
  readonly service: Service
  readonly slot: number
  readonly site?: string | undefined
}

export function allows({ TaskTemplate }: ServiceSpec, node: Node): boolean {
  return meetsConstraintExpressions(TaskTemplate.Placement?.Constraints, node)
}

/** Whether the node is at the slot's site, and meets the constraints of each spec in use. */
export function suits({ service, site }: Place, node: Node): boolean {
  const isAtSite = site === undefined || siteOf(node) === site
  return isAtSite && specsInUse(service).every((spec) => allows(spec, node))
}

/** Whether the slot's task fits on the node. Standbys have to make way for it. */
export function hasCapacity(
  store: StoreView,
  { service, slot }: Place,
  node: Node,
  tasks: readonly Task[] = store.list('tasks'),
): boolean {
  const holding = tasks.filter((task) => !isUnassigned(task) && holdsResources(task))
  const local = holding.filter(({ nodeId }) => nodeId === node.id)
  const isOther = (task: Task): boolean => task.serviceId !== service.id || task.slot !== slot
  const others = [...local, ...movingTo(store, node)].filter((t) => !isStandby(t) && isOther(t))
  // A global service has the same slot number on every node, and a standby keeps its address.
  const onMacvlan = holding.filter(
    (task) => usesMacvlan(task) && (slot === 0 || isStandby(task) || isOther(task)),
  )
  const { nanoCpus, memoryBytes } = node.description.resources
  return specsInUse(service).every(({ TaskTemplate: template, EndpointSpec }) => {
    const reserved = (kind: 'NanoCPUs' | 'MemoryBytes'): number =>
      [template, ...others.map(({ spec }) => spec)]
        .map(({ Resources }) => Resources?.Reservations?.[kind] ?? 0)
        .reduce((sum, amount) => sum + amount)
    const needsHostPort = EndpointSpec?.Ports?.some((port) => port.PublishMode === 'host')
    const replicas = others.filter(
      (task) => task.serviceId === service.id && shouldRun(task),
    ).length
    return (
      reserved('NanoCPUs') <= nanoCpus &&
      reserved('MemoryBytes') <= memoryBytes &&
      !(needsHostPort && others.some(hasHostPort)) &&
      replicas < (template.Placement?.MaxReplicas || Infinity) &&
      local.length < NODE_ADDRESSES &&
      !(usesMacvlan({ spec: template }) && onMacvlan.length >= MACVLAN_ADDRESSES)
    )
  })
}

/** A task that waits for its data keeps its place on the node that the data is moving to. */
function movingTo(store: StoreView, node: Node): Task[] {
  return store.list('tasks').filter((task) => {
    const move = store.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))?.move
    return isUnassigned(task) && holdsResources(task) && move?.toNodeId === node.id
  })
}

export function hasHostPort({ ports }: Task): boolean {
  return ports.some(({ publishMode }) => publishMode === 'host')
}

export function usesMacvlan({ spec }: Pick<Task, 'spec'>): boolean {
  return spec.Networks?.some(({ Target }) => Target === 'macvlan') === true
}

/** Returns the name of the one volume that a service of a random world can have. */
export function volumeOf({ TaskTemplate }: ServiceSpec): string | undefined {
  return TaskTemplate.ContainerSpec.Mounts?.[0]?.Source
}

function volumesOf(service: Service): string[] {
  return specsInUse(service).flatMap((spec) => volumeOf(spec) ?? [])
}

/** Returns the service, and the others that mount a volume of the same name. */
export function sharers(store: StoreView, service: Service): Service[] {
  const names = volumesOf(service)
  return store.list('services').filter((other) => {
    return other.id === service.id || volumesOf(other).some((name) => names.includes(name))
  })
}

export function takesDataAlong({ spec }: Service): boolean {
  return movesVolumes(spec.Labels) || wantsStandby(spec.Labels)
}

/** Whether the service's labels forbid a start on an empty volume. */
export function waitsForData(service: Service): boolean {
  const { Labels: labels = {} } = service.spec
  return isPinned(labels) || takesDataAlong(service) || COPY_AGE_LABEL in labels
}

export function recordOf(store: StoreView, { service, slot }: Place): SlotVolumes | undefined {
  return store.get('slotVolumes', slotVolumesId(service.spec.Name, slot))
}
