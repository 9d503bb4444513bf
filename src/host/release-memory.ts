import type { Clock, Timer } from '../base/clock.ts'
import type { Native } from './addon.ts'

/** A busy daemon collects several times a second, and would soon need the pages again. */
const DELAY_MS = 2_000

/**
 * Releases unused memory shortly after this call and after a full garbage collection, until the
 * result is disposed of. A collection frees the buffers of finished transfers, but malloc would
 * keep their pages.
 */
export function keepReleasingMemory(
  native: Pick<Native, 'releaseMemory'>,
  clock: Clock,
): Disposable {
  let timer: Timer = clock.after(DELAY_MS, release)
  // Only a full collection finalises a registered object, so an idle daemon is not woken.
  const collections = new FinalizationRegistry<undefined>(() => {
    timer = clock.after(DELAY_MS, release)
  })
  function release(): void {
    native.releaseMemory()
    collections.register({}, undefined, collections)
  }
  return {
    [Symbol.dispose]() {
      timer.cancel()
      collections.unregister(collections)
    },
  }
}
