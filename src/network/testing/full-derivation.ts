/** Derives the desired network state from scratch, to check the incremental derivations against. */
import type { Task } from '../../store/tables/tasks.ts'
import {
  ENCRYPTED_NETWORK_ID,
  buildDataPlaneBase,
  networksById,
  toPlacedTask,
  isPlaced,
  buildLocalTasks,
  taskMemberships,
  serviceMemberships,
  hasIpv6,
  type DataPlaneInputs,
  type DataPlaneTask,
  type DataPlaneNetwork,
  type DesiredDataPlane,
  type Networks,
  type PlacedTask,
} from '../plane/desired-plane.ts'
import type { VirtualServer } from '../interfaces.ts'
import { serviceServers } from '../servers/desired-servers.ts'
import type { NetworkOptions, NetworkInputs } from '../servers/desired-servers.ts'

/** Derives a node's desired data plane. Returns undefined until the node has a subnet. */
export function buildDesiredDataPlane(inputs: DataPlaneInputs): DesiredDataPlane | undefined {
  const base = buildDataPlaneBase(inputs)
  if (base === undefined) return undefined
  const networks = networksById(inputs.store)
  const tasks = [
    ...placedTasks(inputs),
    ...inputs.store.list('attachments').flatMap((entry) => toPlacedTask(entry, networks) ?? []),
  ]
  const own = buildLocalTasks(
    tasks.filter((task) => task.nodeId === inputs.nodeId),
    base,
    networks,
  )
  const encrypted = tasks
    .flatMap((task) => taskMemberships(task, inputs.nodeId, networks))
    .flatMap(([id, address]) => (id === ENCRYPTED_NETWORK_ID ? [address] : []))
  return {
    ...base,
    tasks: own,
    networks: buildNetworks(inputs, { tasks, own, networks }),
    encrypted: new Set(encrypted),
  }
}

/** Returns the tasks that hold an overlay address. */
function placedTasks({ store, nodeId, own }: DataPlaneInputs): readonly Task[] {
  const known = store.list('tasks')
  const all =
    own === undefined ? known : [...known.filter((task) => task.nodeId !== nodeId), ...own]
  return all.filter(isPlaced)
}

function buildNetworks(
  { store, nodeId }: DataPlaneInputs,
  context: {
    readonly tasks: readonly PlacedTask[]
    readonly own: readonly DataPlaneTask[]
    readonly networks: Networks
  },
): DataPlaneNetwork[] {
  const members = new Map<string, Set<string>>()
  for (const id of new Set(context.own.flatMap((task) => task.networkIds)))
    members.set(id, new Set())
  const memberships = [
    ...context.tasks.flatMap((task) => taskMemberships(task, nodeId, context.networks)),
    ...store.list('services').flatMap(serviceMemberships),
  ]
  for (const [networkId, address] of memberships) members.get(networkId)?.add(address)
  return [...members]
    .toSorted(([a], [b]) => (a < b ? -1 : 1))
    .map(([id, addresses]) => ({
      id,
      members: addresses,
      hasIpv6: hasIpv6(context.networks.get(id)),
    }))
}

/** Returns the node's desired virtual servers, ordered by service ID and port. */
export function desiredServers(inputs: NetworkInputs, options: NetworkOptions): VirtualServer[] {
  return inputs.store
    .list('services')
    .flatMap((service) => serviceServers(inputs, service, options))
}
