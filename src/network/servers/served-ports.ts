/** Tells which published ports would answer a client that calls one of this node's addresses. */
import { ANY_ADDRESS, addressFamily } from '../interfaces.ts'
import type { Backend, BalancerFailure, VirtualServer } from '../interfaces.ts'
import type { LinkState } from './usable-links.ts'

interface Balancing {
  readonly servers: readonly VirtualServer[]
  readonly failures: readonly BalancerFailure[]
  readonly linkTo: (nodeId: string) => LinkState
}

/** For example `8080/tcp`. Nodes compare these, so the form never changes. */
export function portKey(port: number, protocol: VirtualServer['protocol']): string {
  return `${port}/${protocol}`
}

/** Returns the sorted keys of the ports that are open and have a reachable, serving replica. */
export function servedPorts({ servers, failures, linkTo }: Balancing, address: string): string[] {
  const failedIds = new Set(failures.map(({ id }) => id))
  const listenAddresses = new Set([address, ANY_ADDRESS[addressFamily(address)]])
  // The balancers keep the last replica even if its node is unreachable.
  const isServing = ({ weight, local, nodeId }: Backend): boolean =>
    weight > 0 && (local || linkTo(nodeId) !== 'none')
  return servers
    .filter((server) => listenAddresses.has(server.address) && !failedIds.has(server.id))
    .filter(({ protocol, backends }) =>
      // The userspace proxy, which needs no route, does not support SCTP.
      backends.some((backend) => isServing(backend) && (protocol !== 'sctp' || backend.routed)),
    )
    .map(({ port, protocol }) => portKey(port, protocol))
    .toSorted()
}
