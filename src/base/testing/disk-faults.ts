/** Injects disk errors into methods. */
import type { ExecutionContext } from 'ava'

/**
 * Until the end of the test, makes an asynchronous method fail with EIO whenever `shouldFail`
 * returns true for the number of the call, which counts from 1, and its arguments. Returns the
 * number of failures.
 */
export function injectFault<Name extends string>(
  t: ExecutionContext,
  target: Record<NoInfer<Name>, (...args: never[]) => Promise<unknown>>,
  name: Name,
  shouldFail: (call: number, ...args: never[]) => boolean,
): () => number {
  const original = target[name]
  let [calls, failures] = [0, 0]
  target[name] = function (this: unknown, ...args) {
    calls += 1
    if (!shouldFail(calls, ...args)) return original.apply(this, args)
    failures += 1
    return Promise.reject(Object.assign(new Error(`EIO: i/o error, ${name}`), { code: 'EIO' }))
  }
  t.teardown(() => void (target[name] = original))
  return () => failures
}
