/**
 * Finds the open ports in a process's network namespace from the kernel's socket tables. No
 * connection is made, so the program notices nothing. If possible, the kernel is queried for just
 * the open ports. The fallback is to read the files in /proc, which list every connection.
 *
 * A TCP port is open if a socket listens on it, and a UDP port if a socket is bound but not
 * connected. A socket on a loopback address counts only if clients connect through loopback.
 * Source: proc_net(5), Linux `net/ipv4/tcp_ipv4.c` (`get_openreq4`), `net/ipv4/udp.c`.
 */
import { readTextFile } from '../../base/json-file.ts'
import type { ListenCondition, ServedPort } from '../../runtime/health/readiness.ts'

/** Column of the local address, `<hexadecimal address>:<hexadecimal port>`. */
const LOCAL_COLUMN = 1
const STATE_COLUMN = 3

/** The state of an open socket: TCP_LISTEN, or TCP_CLOSE for UDP, which has no listening state. */
const OPEN_STATES: Readonly<Record<ServedPort['protocol'], string>> = { tcp: '0A', udp: '07' }

interface ListenQuery {
  readonly pid: number
  /** The task's address, if it has a kernel of its own; see `sandbox-ports.ts`. */
  readonly sandboxAddress?: string | undefined
  readonly condition: ListenCondition
  /** Whether clients connect through loopback. */
  readonly viaLoopback: boolean
}

/** A port with a socket that accepts clients. */
export interface OpenPort {
  readonly port: number
  /** Whether the socket is bound to a loopback address. */
  readonly isLoopback: boolean
}

/**
 * Lists the open ports in a process's network namespace. The list is empty if the process is gone,
 * and undefined if the kernel does not support the query.
 */
export type OpenPortReader = (
  pid: number,
  protocol: ServedPort['protocol'],
) => Promise<readonly OpenPort[] | undefined>

/** Returns the required ports that are not open yet, or all of them if the process is gone. */
export async function findMissingPorts(
  query: ListenQuery,
  reader?: OpenPortReader,
): Promise<ServedPort[]> {
  if (query.sandboxAddress !== undefined) {
    const { findRefusedPorts } = await import('./sandbox-ports.ts')
    return findRefusedPorts(query.sandboxAddress, query.condition)
  }
  const open = new Map<ServedPort['protocol'], ReadonlySet<number>>()
  for (const protocol of new Set(query.condition.ports.map((entry) => entry.protocol))) {
    const reported = await reader?.(query.pid, protocol)
    const usable = reported?.filter(
      ({ isLoopback: isLoopbackOnly }) => query.viaLoopback || !isLoopbackOnly,
    )
    const ports = usable && new Set(usable.map(({ port }) => port))
    open.set(protocol, ports ?? (await readProcPorts(query, protocol)))
  }
  return query.condition.ports.filter(
    ({ protocol, port }) => open.get(protocol)?.has(port) !== true,
  )
}

/** Reads open ports from /proc. Skips the IPv6 table if all required ports have been found. */
async function readProcPorts(
  { pid, condition, viaLoopback }: ListenQuery,
  protocol: ServedPort['protocol'],
): Promise<ReadonlySet<number>> {
  const required = condition.ports.filter((entry) => entry.protocol === protocol)
  const open = new Set<number>()
  for (const table of [protocol, `${protocol}6`]) {
    const text = (await readTextFile(`/proc/${pid}/net/${table}`)) ?? ''
    for (const port of parseOpenPorts(text, { protocol, viaLoopback })) open.add(port)
    if (required.every(({ port }) => open.has(port))) break
  }
  return open
}

/** Whether the condition is met, given the ports that are still missing. */
export function isConditionMet(
  condition: ListenCondition,
  missing: readonly ServedPort[],
): boolean {
  return (
    missing.length === 0 || (condition.enough === 'any' && missing.length < condition.ports.length)
  )
}

/** Parses the open ports from one of the kernel's socket tables. */
export function parseOpenPorts(
  table: string,
  options: { readonly protocol: ServedPort['protocol']; readonly viaLoopback: boolean },
): Set<number> {
  const ports = new Set<number>()
  for (const line of table.split('\n').slice(1)) {
    const columns = line.trim().split(/\s+/)
    if (columns[STATE_COLUMN] !== OPEN_STATES[options.protocol]) continue
    const [address = '', port = ''] = (columns[LOCAL_COLUMN] ?? '').split(':')
    if (!options.viaLoopback && isLoopback(address)) continue
    ports.add(Number.parseInt(port, 16))
  }
  return ports
}

/** Matches 127.0.0.0/8, ::1 and ::ffff:127.0.0.0/104, as 32-bit words in native byte order. */
function isLoopback(address: string): boolean {
  if (address.length === 8) return firstByte(address) === '7F'
  if (/^0{24}(?:01000000|00000001)$/.test(address)) return true
  return /^0{16}(?:FFFF0000|0000FFFF)/.test(address) && firstByte(address.slice(24)) === '7F'
}

function firstByte(word: string): string {
  return IS_LITTLE_ENDIAN ? word.slice(6) : word.slice(0, 2)
}

const IS_LITTLE_ENDIAN = new Uint8Array(new Uint16Array([1]).buffer)[0] === 1
