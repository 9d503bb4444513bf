import type { Clock } from '../base/clock.ts'
import type { StoreView } from './view.ts'

/** Checks `condition` after each commit. Returns false if it is still false after the timeout. */
export async function waitUntil(
  { store, clock }: { readonly store: Pick<StoreView, 'onCommit'>; readonly clock: Clock },
  timeoutMs: number,
  condition: () => boolean,
): Promise<boolean> {
  if (condition()) return true
  const done = Promise.withResolvers<void>()
  const timer = clock.after(timeoutMs, done.resolve)
  const unsubscribe = store.onCommit(() => {
    if (condition()) done.resolve()
  })
  await done.promise
  timer.cancel()
  unsubscribe()
  return condition()
}
