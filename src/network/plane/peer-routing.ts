/**
 * Keeps the kernel's neighbours, routes and rules for the other nodes. Their number grows with the
 * swarm, so they are decoded and compared only when necessary.
 */
import { isDeepStrictEqual } from 'node:util'
import { isSameBase } from './base-changes.ts'
import type { DataPlanePeer } from './desired-peers.ts'
import type { DesiredDataPlane } from './desired-plane.ts'
import { enabledFamilies, rangeInFamily } from './families.ts'
import { ensureSubnetRules } from './firewall/subnet-rules.ts'
import { ensurePeerNeighbours, ensurePeerRoutes, routingChecksum } from './routes.ts'
import type { RouteChanges, RouteDevices, RouteSocket } from './routes.ts'

export class PeerRouting {
  readonly #socket: RouteSocket
  /** The inputs of the last comparison of routes and rules, if it found no difference. */
  #verified: { readonly desired: DesiredDataPlane; readonly kernel: unknown } | undefined

  constructor(socket: RouteSocket) {
    this.#socket = socket
  }

  /** Compares the kernel with `desired` and corrects it. @throws NetlinkError */
  async ensure(desired: DesiredDataPlane, devices: RouteDevices): Promise<RouteChanges> {
    const socket = this.#socket
    // Neighbours include their age, so a checksum of them would always differ.
    const neighbours = await ensurePeerNeighbours(socket, desired, devices)
    const kernel = { checksum: await routingChecksum(socket), devices: identify(devices) }
    const verified = this.#verified
    const isUnchanged = verified !== undefined && isDeepStrictEqual(verified.kernel, kernel)
    if (isUnchanged && isSameBase(verified.desired, desired)) return neighbours
    const routes = await ensureRoutes(socket, desired, devices, [desired, ...desired.peers])
    const isCorrect = routes.changes === 0 && routes.problems.length === 0
    this.#verified = isCorrect ? { desired, kernel } : undefined
    return sum(neighbours, routes)
  }

  /** Adds the state of new peers without reading the kernel's. @throws NetlinkError */
  async add(
    desired: DesiredDataPlane,
    devices: RouteDevices,
    peers: readonly DataPlanePeer[],
  ): Promise<RouteChanges> {
    const empty: RouteSocket = {
      dump: () => Promise.resolve([]),
      batch: (requests) => this.#socket.batch(requests),
    }
    const added = { ...desired, peers }
    const neighbours = await ensurePeerNeighbours(empty, added, devices)
    return sum(neighbours, await ensureRoutes(empty, added, devices, peers))
  }
}

/** Updates the peers' routes and rules, and the rules for the subnets of `nodes`. */
async function ensureRoutes(
  socket: RouteSocket,
  desired: DesiredDataPlane,
  devices: RouteDevices,
  nodes: readonly { readonly subnet: string }[],
): Promise<RouteChanges> {
  const subnets = enabledFamilies(desired).flatMap((family) =>
    nodes.map(({ subnet }) => rangeInFamily(desired, family, subnet)),
  )
  return sum(
    await ensurePeerRoutes(socket, desired, devices),
    await ensureSubnetRules(socket, devices.bridge.name, subnets),
  )
}

/** Returns the properties of the devices that the routes depend on. */
function identify({ bridge, vxlan, encrypted, wireguard }: RouteDevices): readonly unknown[] {
  return [bridge.index, vxlan?.index, encrypted?.index, wireguard?.inner.index, wireguard?.peers]
}

function sum(a: RouteChanges, b: RouteChanges): RouteChanges {
  return { changes: a.changes + b.changes, problems: [...a.problems, ...b.problems] }
}
