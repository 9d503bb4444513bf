/**
 * Allocates published ports. An ingress port belongs to one service at a time, per protocol. A
 * host-mode port can be shared only with other host-mode ports. Both rules ignore the addresses
 * that a port is published on. Unspecified ports are allocated from 30000–32767 and stay with the
 * service for its lifetime. In Docker, each node picks its own number for an unspecified host-mode
 * port. Skein uses the same number on every node, so that clients know which port to connect to.
 * Source: SwarmKit's `manager/controlapi/service.go` for conflicts and `portallocator.go` for the
 * range.
 */
import { isDeepStrictEqual } from 'node:util'
import { at } from '../../base/assert.ts'
import { invalidArgument } from '../../base/errors.ts'
import { RESOLVER_PORT } from '../../base/resolver-port.ts'
import { features } from '../../store/features.ts'
import { addressesOf, labelEntries } from '../../store/specs/published-addresses.ts'
import { portKey, type AllocatedPort, type Service } from '../../store/tables/services.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { NO_INGRESS_TEXT, hasDefaultIngress, needsIngress, customIngress } from './ingress.ts'
import type { Plan } from '../plan/plan.ts'
import { TUNNEL_PORT } from '../../store/tables/cluster.ts'

/** Range of ports that the allocator chooses from. */
const DYNAMIC_PORT_FIRST = 30_000
const DYNAMIC_PORT_LAST = 32_767

/** A port with defaults applied. Its published port is 0 if the allocator must choose one. */
type RequestedPort = AllocatedPort

function requestedPorts(spec: ServiceSpec): RequestedPort[] {
  return (spec.EndpointSpec?.Ports ?? []).map((port) => ({
    ...(port.Name ? { name: port.Name } : {}),
    protocol: port.Protocol ?? 'tcp',
    targetPort: port.TargetPort,
    publishedPort: port.PublishedPort ?? 0,
    publishMode: port.PublishMode ?? 'ingress',
  }))
}

/**
 * Rejects a spec whose ports are used by another service or by the swarm itself.
 * @throws INVALID_ARGUMENT with Docker's message
 */
export function assertPortsFree(store: StoreView, spec: ServiceSpec, serviceId?: string): void {
  assertNoDuplicates(spec)
  assertNotSwarmPort(store, spec)
  for (const port of requestedPorts(spec)) {
    const others = store
      .find('services', 'port', portKey(port))
      .filter(({ id }) => id !== serviceId)
    const conflict = findConflict(port, others, portsOf)
    if (conflict === undefined) continue
    const hasAddresses = [spec, ...others.map((other) => other.spec)].some(
      ({ Labels }) => labelEntries(Labels).length > 0,
    )
    const note = hasAddresses ? '; services cannot share a port, even on different addresses' : ''
    throw invalidArgument(`${conflict}${note}`)
  }
}

/**
 * Rejects ports that the nodes themselves use. The kernel or the daemon listens on these
 * ports, so no replica would receive the traffic.
 */
function assertNotSwarmPort(store: StoreView, spec: ServiceSpec): void {
  const swarmPorts = new Map([
    [`udp/${store.cluster()?.dataPathPort ?? TUNNEL_PORT}`, 'the tunnels between nodes'],
    [`udp/${RESOLVER_PORT}`, "the containers' DNS resolver"],
    [`tcp/${RESOLVER_PORT}`, "the containers' DNS resolver"],
  ])
  for (const port of requestedPorts(spec)) {
    const node = store.find('nodes', 'port', portKey(port)).at(-1)
    const owner = node ? `node ${node.description.hostname}` : swarmPorts.get(portKey(port))
    if (owner === undefined) continue
    const problem = `port '${port.publishedPort}' is already in use by the swarm itself`
    const move = node ? ", or move that port with the daemon's --listen-addr" : ''
    throw invalidArgument(`${problem}, for ${owner}; publish a different one${move}`)
  }
}

function assertNoDuplicates(spec: ServiceSpec): void {
  const numbered = requestedPorts(spec).filter((port) => port.publishedPort !== 0)
  if (
    new Set(numbered.map((port) => `${port.publishMode}/${portKey(port)}`)).size < numbered.length
  )
    throw invalidArgument('EndpointSpec: duplicate published ports provided')
}

/** Returns Docker's error message if one of `others` uses the port, according to `usedBy`. */
function findConflict(
  port: RequestedPort,
  others: readonly Service[],
  usedBy: (service: Service) => readonly AllocatedPort[],
): string | undefined {
  for (const other of port.publishedPort === 0 ? [] : others) {
    const matching = usedBy(other).filter((used) => portKey(used) === portKey(port))
    const isIngress = matching.some(({ publishMode }) => publishMode === 'ingress')
    if (!isIngress && (port.publishMode !== 'ingress' || matching.length === 0)) continue
    return (
      `port '${port.publishedPort}' is already in use by service '${other.spec.Name}' ` +
      `(${other.id}) as ${isIngress ? 'an ingress port' : 'a host-published port'}`
    )
  }
  return undefined
}

/** Returns the ports allocated to a service, plus those that its spec requests by number. */
function portsOf(service: Service): AllocatedPort[] {
  const requested = requestedPorts(service.spec).filter((port) => port.publishedPort !== 0)
  return [...(service.endpoint?.ports ?? []), ...requested]
}

/**
 * Allocates the ports of `service`, or returns the reason as a string. Only ports that other
 * services already hold count as conflicts, so the first of two requests for a port wins.
 */
export function allocatePorts(plan: Plan, service: Service): readonly AllocatedPort[] | string {
  const ports = requestedPorts(service.spec)
  if (ports.length === 0) return []
  if (needsIngress(service.spec) && !hasDefaultIngress(plan) && customIngress(plan) === undefined) {
    return NO_INGRESS_TEXT
  }
  const othersWith = usersOfPort(plan, service)
  for (const port of ports) {
    const conflict = findConflict(port, othersWith(port), ({ endpoint }) => endpoint?.ports ?? [])
    if (conflict !== undefined) return conflict
  }
  const own = new Set(ports.map(portKey))
  const isUsed = (port: AllocatedPort): boolean =>
    own.has(portKey(port)) || othersWith(port).length > 0
  const allocatedPorts: AllocatedPort[] = []
  for (const port of ports) {
    const number = pickPort(port, service, isUsed)
    if (number === undefined) return `no free port in ${DYNAMIC_PORT_FIRST}-${DYNAMIC_PORT_LAST}`
    const allocated = { ...port, publishedPort: number }
    own.add(portKey(allocated))
    allocatedPorts.push(allocated)
  }
  return features(plan.store).portAddresses
    ? withAddresses(allocatedPorts, service.spec)
    : allocatedPorts
}

/** Adds the addresses from the spec's label. `ports` are in the same order as the spec's ports. */
function withAddresses(ports: readonly AllocatedPort[], spec: ServiceSpec): AllocatedPort[] {
  const entries = labelEntries(spec.Labels)
  return ports.map((port, index) => {
    const addresses = addressesOf(entries, at(spec.EndpointSpec?.Ports ?? [], index))
    return addresses.length === 0 ? port : { ...port, addresses }
  })
}

/** Returns a function that finds the other services that hold or request a port, in the plan. */
function usersOfPort(plan: Plan, { id }: Service): (port: AllocatedPort) => Service[] {
  const changedIds = new Set([id, ...plan.changedIds('services')])
  const changed = [...changedIds].flatMap((other) =>
    other === id ? [] : (plan.get('services', other) ?? []),
  )
  const planned = Map.groupBy(
    changed.flatMap((service) => portsOf(service).map((port) => ({ service, port }))),
    ({ port }) => portKey(port),
  )
  return (port) => {
    const key = portKey(port)
    const stored = plan.store
      .find('services', 'port', key)
      .filter((other) => !changedIds.has(other.id))
    return [...stored, ...(planned.get(key) ?? []).map(({ service }) => service)]
  }
}

/**
 * Picks the published port, in order of preference: the requested port, the previous port, the
 * lowest free port.
 */
function pickPort(
  port: RequestedPort,
  service: Service,
  isUsed: (port: AllocatedPort) => boolean,
): number | undefined {
  if (port.publishedPort !== 0) return port.publishedPort
  const previous = service.endpoint?.ports.find(({ addresses: _addresses, ...held }) =>
    isDeepStrictEqual({ ...held, publishedPort: 0 }, port),
  )
  if (previous !== undefined && !isUsed(previous)) return previous.publishedPort
  for (let number = DYNAMIC_PORT_FIRST; number <= DYNAMIC_PORT_LAST; number += 1) {
    if (!isUsed({ ...port, publishedPort: number })) return number
  }
  return undefined
}
