/**
 * Drains the connections that this process proxies when the process stops. They get a grace period
 * to finish, and any that remain are closed. Connections that the kernel forwards are unaffected.
 */
import { delay, type Clock } from '../../base/clock.ts'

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
  const ended = new AbortController()
  const deadline = delay(clock, timeoutMs, ended.signal).catch((error: unknown) => {
    if (!ended.signal.aborted) throw error
  })
  await Promise.race([connections.ended(), deadline])
  ended.abort()
  return { open, cut: connections.count() }
}
