/** Runs chunk transfers, which do real compression and disk I/O, on a manual clock. */
import type { Transform } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { createZstdCompress, createZstdDecompress } from 'node:zlib'

/** The zstd streams that are working. Node does not list them among its active resources. */
const busyStreams = new Set<Transform>()

for (const sample of [createZstdCompress(), createZstdDecompress()]) {
  const prototype = Object.getPrototypeOf(sample.destroy()) as Transform
  const end = Reflect.get(prototype, 'end') as (...args: unknown[]) => Transform
  // `zstdCompress` and `zstdDecompress` pass their whole input to `end` of a new stream.
  prototype.end = function (this: Transform, ...args: unknown[]): Transform {
    busyStreams.add(this.once('close', () => busyStreams.delete(this)))
    return end.apply(this, args)
  }
}

function isBusy(): boolean {
  if (busyStreams.size > 0) return true
  return process.getActiveResourcesInfo().some((name) => /^(?:FSReq|CloseReq)/.test(name))
}

/**
 * Runs a simulation until `work` settles. The clock advances only when all nodes are idle, so
 * computation and disk I/O take no simulated time.
 */
export async function runUntil(
  clock: { advance(durationMs: number): Promise<void> },
  work: Promise<unknown>,
  stepMs = 10,
): Promise<void> {
  const done = new AbortController()
  const end = (): void => done.abort()
  work.then(end, end)
  while (!done.signal.aborted) {
    await setImmediate()
    if (!isBusy()) await clock.advance(stepMs)
  }
  await work
}
