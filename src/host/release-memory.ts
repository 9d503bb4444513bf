import type { Native } from './addon.ts'

/**
 * Releases unused memory now and after every full garbage collection, until the result is disposed
 * of. A collection frees the buffers of finished transfers, but malloc would keep their pages.
 */
export function keepReleasingMemory(native: Pick<Native, 'releaseMemory'>): Disposable {
  // Only a full collection finalises a registered object, so this needs no timer.
  const collections = new FinalizationRegistry<undefined>(release)
  function release(): void {
    native.releaseMemory()
    collections.register({}, undefined, collections)
  }
  release()
  return { [Symbol.dispose]: () => void collections.unregister(collections) }
}
