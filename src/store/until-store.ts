import type { Clock } from '../base/clock.ts'
import type { Subscribe } from '../base/listeners.ts'
import { waitUntil } from '../base/wait-until.ts'
import type { StoreView } from './view.ts'

/** Like `waitUntil`, for a condition that depends only on the store. */
export function untilStore(
  { store, clock }: { readonly store: Pick<StoreView, 'onCommit'>; readonly clock: Clock },
  afterMs: number,
  condition: () => boolean,
  signal?: AbortSignal,
): Promise<boolean> {
  return waitUntil(condition, { sources: [commitsOf(store)], signal, timeout: { clock, afterMs } })
}

export function commitsOf(store: Pick<StoreView, 'onCommit'>): Subscribe {
  return (listener) => store.onCommit(listener)
}
