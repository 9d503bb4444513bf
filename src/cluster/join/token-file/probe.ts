/** Checks that something listens at a manager's address, before the node starts to join. */
import { once } from 'node:events'
import { connect } from 'node:net'
import type { Clock } from '../../../base/clock.ts'
import { deadline } from '../../../base/deadline.ts'
import { SwarmError } from '../../../base/errors.ts'
import { parseHostPort } from '../../../mesh/addresses.ts'

/** Covers a DNS query that is repeated once, and the handshake on a slow link. */
const TIMEOUT_MS = 15_000

export interface Route {
  readonly address: string
  /** The address of this machine that the kernel uses to reach `address`. */
  readonly localHost: string
}

/** @throws UNAVAILABLE */
export async function probe(clock: Clock, address: string, parent: AbortSignal): Promise<Route> {
  using timeout = deadline(clock, TIMEOUT_MS, 'connection', parent)
  const { signal } = timeout
  const socket = connect(parseHostPort(address))
  try {
    await once(socket, 'connect', { signal })
    return { address, localHost: socket.localAddress ?? '' }
  } catch (error) {
    // A name with several addresses fails with one error for each, and no message of its own.
    const failure: unknown = error instanceof AggregateError ? error.errors[0] : error
    const cause: unknown = signal.aborted ? signal.reason : failure
    throw new SwarmError('UNAVAILABLE', `cannot reach the manager at ${address}`, { cause })
  } finally {
    socket.destroy()
  }
}
