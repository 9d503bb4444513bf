/**
 * Computes the kernel state for a virtual server: the chain that picks a slot, and the backend in
 * each slot. This module is pure.
 *
 * Invariants:
 * - A backend gets no slot if this node's kernel cannot reach it, or if it is on a loopback
 *   address, to which packets cannot be forwarded.
 * - A published port is left to the userspace driver if none of its backends can get a slot. A
 *   published port without any active backend refuses connections.
 * - A virtual address is never left to userspace. Without a backend it refuses connections, because
 *   otherwise the node's own programs would answer on that address.
 * - Backends that accept no new connections occupy slots that are never picked. The table itself
 *   therefore records, even across a restart, which backends may keep their connections.
 */
import { at } from '../../base/assert.ts'
import { canonicalAddress } from '../netlink/rtnetlink/address.ts'
import { isLoopbackAddress } from '../../store/port-addresses.ts'
import { ANY_ADDRESS, addressFamily } from '../interfaces.ts'
import type { AddressFamily, Backend, VirtualServer } from '../interfaces.ts'
import { REFUSE_CHAIN, pickChainName, type FrontendKind } from './base-ruleset.ts'
import { distributeSlots } from './slots.ts'

/**
 * Slots from this number upwards are never picked. They hold backends that accept no new
 * connections.
 */
export const FIRST_DRAINING_SLOT = 0x8000_0000

/** The protocols that have ports. */
export type Transport = 'tcp' | 'udp' | 'sctp'

/** The traffic that a server matches. */
export type Frontend =
  | { readonly kind: 'vip'; readonly address: string }
  | {
      readonly kind: 'port'
      readonly family: AddressFamily
      readonly protocol: Transport
      readonly port: number
    }
  | {
      readonly kind: 'bound'
      readonly address: string
      readonly protocol: Transport
      readonly port: number
    }

/**
 * The destination of a slot. For a virtual address the port is 0, which keeps the packet's port.
 */
export interface Target {
  readonly address: string
  readonly port: number
}

/** The actual or desired table contents for a frontend. */
export interface Placement {
  readonly frontend: Frontend
  /** Undefined if no packets are sent to the slots. */
  readonly chain: string | undefined
  readonly slots: ReadonlyMap<number, Target>
  /**
   * Keys of the targets whose node is unreachable. The kernel's table does not record this, so the
   * set is empty in a placement read from the kernel. After such a read, the unanswered connections
   * to these targets are flushed again.
   */
  readonly lost: ReadonlySet<string>
}

/** The result of compiling a virtual server. */
export interface CompiledServer {
  readonly server: VirtualServer
  /** The key of the frontend that the server claims; empty if the server is left to userspace. */
  readonly owner: string
  /** Undefined if the server is left to userspace. */
  readonly placement: Placement | undefined
  readonly problem: string | undefined
}

/** Formats a frontend for messages. The result also serves as its key. */
export function formatFrontend(frontend: Frontend): string {
  switch (frontend.kind) {
    case 'vip':
      return `virtual address ${frontend.address}`
    case 'port':
      return `port ${frontend.port}/${frontend.protocol} of ${ANY_ADDRESS[frontend.family]}`
    case 'bound':
      return `port ${frontend.port}/${frontend.protocol} of ${frontend.address}`
    default:
      return frontend satisfies never
  }
}

/** Returns the family of the table that holds a frontend. */
export function frontendFamily(frontend: Frontend): AddressFamily {
  return frontend.kind === 'port' ? frontend.family : addressFamily(frontend.address)
}

/** Formats a target. The result also serves as its key. */
export function formatTarget({ address, port }: Target): string {
  return `${address}:${port}`
}

/** Computes the kernel state for a server. */
export function compileServer(server: VirtualServer): CompiledServer {
  const unplaced = { server, owner: '', placement: undefined, problem: undefined }
  const family = addressFamily(server.address)
  const usable = server.backends.filter((backend) => isUsable(backend, family))
  // A stable order keeps the number of changed slots small.
  const active = usable
    .filter(({ weight }) => weight > 0)
    .toSorted((a, b) => (a.taskId < b.taskId ? -1 : 1))
  const frontend = toFrontend(server)
  if (frontend === undefined) return unplaced
  if (frontend.kind !== 'vip' && needsUserspace(server, { usable, active })) return unplaced
  const { picked, chain } = assignSlots(server, frontend.kind, active)
  const slots = new Map<number, Target>()
  for (const [slot, index] of picked.entries()) slots.set(slot, toTarget(at(active, index)))
  const served = new Set(picked)
  const draining = usable.filter(({ weight }) => weight === 0)
  const overflow = active.filter((_, index) => !served.has(index))
  for (const [index, backend] of [...draining, ...overflow].entries()) {
    slots.set(FIRST_DRAINING_SLOT + index, toTarget(backend))
  }
  const lost = new Set(
    draining.flatMap((backend) => (backend.lost ? [formatTarget(toTarget(backend))] : [])),
  )
  const problem = describeProblem(server, { usable, overflow })
  const owner = formatFrontend(frontend)
  return { server, owner, placement: { frontend, chain, slots, lost }, problem }
}

/** Whether two servers need the same kernel state. */
export function isSameServer(a: VirtualServer, b: VirtualServer): boolean {
  return (
    a.protocol === b.protocol &&
    a.address === b.address &&
    a.port === b.port &&
    a.scheduler === b.scheduler &&
    a.backends.length === b.backends.length &&
    a.backends.every((backend, index) => isSameBackend(backend, at(b.backends, index)))
  )
}

function isSameBackend(a: Backend, b: Backend): boolean {
  return (
    a.weight === b.weight &&
    a.port === b.port &&
    a.address === b.address &&
    a.taskId === b.taskId &&
    a.local === b.local &&
    a.routed === b.routed &&
    a.lost === b.lost
  )
}

function toFrontend({ protocol, address: rawAddress, port }: VirtualServer): Frontend | undefined {
  const address = canonicalAddress(rawAddress)
  if (protocol === 'any') return { kind: 'vip', address }
  if (isLoopbackAddress(address)) return undefined
  const family = addressFamily(address)
  if (address === ANY_ADDRESS[family]) return { kind: 'port', family, protocol, port }
  return { kind: 'bound', address, protocol, port }
}

function isUsable({ local, routed, address }: Backend, family: AddressFamily): boolean {
  const isReachable = (local || routed === true) && !isLoopbackAddress(address)
  return isReachable && addressFamily(address) === family
}

function needsUserspace(
  server: VirtualServer,
  { usable, active }: { readonly usable: readonly Backend[]; readonly active: readonly Backend[] },
): boolean {
  if (usable.length === 0) return server.backends.length > 0
  // The kernel has no backend for new connections, but userspace has one.
  return active.length === 0 && server.backends.some(({ weight }) => weight > 0)
}

function assignSlots(
  server: VirtualServer,
  kind: FrontendKind,
  active: readonly Backend[],
): { readonly picked: readonly number[]; readonly chain: string } {
  if (active.length === 0) return { picked: [], chain: REFUSE_CHAIN }
  const { method, slots } = distributeSlots(active, server.scheduler === 'mh')
  return { picked: slots, chain: pickChainName(kind, method, slots.length) }
}

function toTarget({ address, port }: Backend): Target {
  return { address: canonicalAddress(address), port }
}

function describeProblem(
  server: VirtualServer,
  backends: { readonly usable: readonly Backend[]; readonly overflow: readonly Backend[] },
): string | undefined {
  if (server.backends.length > 0 && backends.usable.length === 0) {
    return `virtual address ${server.address}: the kernel cannot reach any of its replicas`
  }
  if (backends.overflow.length === 0) return undefined
  return `${backends.overflow.length} of ${server.backends.length} replicas exceed the slot limit`
}
