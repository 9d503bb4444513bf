/** Runs chunk transfers, which do real compression and disk I/O, on a manual clock. */
import type { Transform } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { createZstdCompress, createZstdDecompress } from 'node:zlib'

/** The zstd streams that are working. Node does not list them among its active resources. */
const busyStreams = new Set<Transform>()

for (const sample of [createZstdCompress(), createZstdDecompress()]) {
  const prototype = Object.getPrototypeOf(sample.destroy()) as Transform
  const on = Reflect.get(prototype, 'on') as (...args: unknown[]) => Transform
  // `zstdCompress` and `zstdDecompress` store their callback on a new stream, and await its errors.
  prototype.on = function (this: Transform, ...args: unknown[]): Transform {
    if (args[0] === 'error' && 'cb' in this)
      busyStreams.add(this.once('close', () => busyStreams.delete(this)))
    return on.apply(this, args)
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
