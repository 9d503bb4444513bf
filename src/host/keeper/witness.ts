/** Both ends of the keeper's confirmation that a pair's task runs (`native/keeper/witness.c`). */
import { createSocket } from 'node:dgram'
import { isIPv6 } from 'node:net'
import type { Clock } from '../../base/clock.ts'
import { sendDatagram } from '../../base/datagram.ts'
import { pause } from '../../base/deadline.ts'
import type { ProcessIdentity } from '../process-identity.ts'

/** The UDP port of local discovery, which firewalls between nodes already have to allow. */
const WITNESS_PORT = 2377
/** Must match `WITNESS_WATCHES` in `native/keeper/keeper.h`. */
const HOSTS_MAX = 32
/** Together, these take no longer than a connection attempt, which runs at the same time. */
const QUERIES = 4
const QUERY_INTERVAL_MS = 250

export interface WitnessedTask {
  readonly pairId: string
  readonly process: ProcessIdentity
  /** The file that says whether its container is frozen. */
  readonly freezerPath: string | undefined
}

/** Returns the command that makes a keeper answer for these tasks, on these addresses. */
export function witnessCommand(hosts: readonly string[], tasks: readonly WitnessedTask[]): string {
  const fields = tasks.map(({ pairId, process: { pid, startTime }, freezerPath }) => {
    return [pairId, pid, startTime, freezerPath ?? []].flat().join(' ')
  })
  const endpoints = [WITNESS_PORT, ...(tasks.length === 0 ? [] : hosts.slice(0, HOSTS_MAX))]
  return `witness ${[endpoints.join(' '), ...fields].join('\t')}`
}

/** Returns the pairs whose task the keeper on `host` confirms. @throws if there is no socket */
export async function askWitness(
  clock: Clock,
  { host, pairIds }: { readonly host: string; readonly pairIds: readonly string[] },
  signal: AbortSignal,
): Promise<ReadonlySet<string>> {
  const open = new Set(pairIds)
  const done = new AbortController()
  const either = AbortSignal.any([signal, done.signal])
  await using socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
  socket.on('error', (error) => done.abort(error))
  socket.on('message', (bytes) => {
    const text = bytes.toString('latin1')
    if (text.startsWith('!') && open.delete(text.slice(1)) && open.size === 0) done.abort()
  })
  for (let count = 0; count < QUERIES && !either.aborted; count += 1) {
    // A query that cannot be sent confirms nothing, just like one that is lost.
    for (const id of open)
      sendDatagram(socket, Buffer.from(`?${id}`), { address: host, port: WITNESS_PORT }, () => {})
    await pause(clock, QUERY_INTERVAL_MS, either)
  }
  if (open.size > 0) either.throwIfAborted()
  return new Set(pairIds.filter((id) => !open.has(id)))
}
