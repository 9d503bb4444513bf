/**
 * Connections that go through this process, when it stops: they may end by themselves for a while,
 * and what is left is cut off. Those that the kernel carries know nothing of it.
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'

/** How they ended. */
export interface Drained {
  /** Open when the process was told to stop. */
  readonly open: number
  /** Of these, still open at the end. */
  readonly cut: number
}

/** Waits until all have ended, at most `limitMs`; the caller takes no new ones. */
export async function drained(
  clock: Clock,
  limitMs: number,
  connections: { count(): number; ended(): Promise<unknown> },
): Promise<Drained> {
  const open = connections.count()
  const ended = new AbortController()
  const limit = delay(clock, limitMs, ended.signal).catch((error: unknown) => {
    if (!ended.signal.aborted) throw error
  })
  await Promise.race([connections.ended(), limit])
  ended.abort()
  return { open, cut: connections.count() }
}
