/**
 * Drains the connections that this process proxies when the process stops. They get a grace period
 * to finish, and any that remain are closed. Connections that the kernel forwards are unaffected.
 */
import type { Clock } from '../../base/clock.ts'
import { within } from '../../base/deadline.ts'

/** The outcome of draining. */
export interface DrainResult {
  /** Number of connections that were open when draining began. */
  readonly open: number
  /** Number of connections that were still open at the deadline. */
  readonly cut: number
}

/** Waits up to `timeoutMs` for all connections to end. The caller must stop accepting new ones. */
export async function drainConnections(
  clock: Clock,
  timeoutMs: number,
  connections: { count(): number; ended(): Promise<unknown> },
): Promise<DrainResult> {
  const open = connections.count()
  await within(clock, timeoutMs, connections.ended())
  return { open, cut: connections.count() }
}
