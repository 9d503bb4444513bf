/** Waits for a condition without polling, by checking it whenever one of its sources changes. */
import type { Clock } from './clock.ts'
import { whenAborted } from './deadline.ts'
import type { Subscribe } from './listeners.ts'

export interface WaitOptions {
  readonly sources: readonly Subscribe[]
  readonly signal?: AbortSignal | undefined
  readonly timeout?: { readonly clock: Clock; readonly afterMs: number }
}

/** Returns false if `condition` is still false after the timeout. @throws the signal's reason */
export async function waitUntil(condition: () => boolean, options: WaitOptions): Promise<boolean> {
  options.signal?.throwIfAborted()
  if (condition()) return true
  using change = nextChange(options, condition)
  await change.happened
  options.signal?.throwIfAborted()
  return condition()
}

/** `happened` resolves at the first change that counts, at the timeout or on an abort. */
export function nextChange(
  { sources, signal, timeout }: WaitOptions,
  counts = (): boolean => true,
): Disposable & { readonly happened: Promise<void> } {
  const { promise, resolve } = Promise.withResolvers<void>()
  const held = new DisposableStack()
  const timer = timeout?.clock.after(timeout.afterMs, resolve)
  held.defer(() => timer?.cancel())
  held.use(whenAborted(signal, resolve))
  for (const subscribe of sources) held.defer(subscribe(() => counts() && resolve()))
  return { happened: promise, [Symbol.dispose]: () => held.dispose() }
}
