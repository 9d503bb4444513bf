/**
 * Interrupts a computation on a user's input, for cases where no simple rule bounds its cost, such
 * as a regular expression that the user wrote. The daemon has only one thread.
 */
import { Script } from 'node:vm'
import { hasErrno, invalidArgument } from './errors.ts'

/**
 * Ordinary input takes milliseconds, even on a small board.
 * @limit access Time to evaluate a name filter, a Dockerfile or a service's templates.
 */
const TIMEOUT_MS = 2_000
/**
 * A thread that got less than this share of the limit as CPU time was held up by other programs. It
 * tries again with twice the time, so input that needs half of that is accepted under any load.
 */
const CPU_SHARE_MIN = 0.5
const GLOBAL_NAME = 'skein.withTimeLimit'

/**
 * Returns the result of `compute`, which must be synchronous and free of side effects, because it
 * may be stopped at any point and run again. @throws INVALID_ARGUMENT
 */
export function withTimeLimit<T>(subject: string, compute: () => T, timeoutMs = TIMEOUT_MS): T {
  const start = process.threadCpuUsage()
  // Only a script can have a timeout, and a context of its own would cost milliseconds.
  const script = new Script(`globalThis['${GLOBAL_NAME}']()`)
  let timeout = timeoutMs
  do {
    try {
      Reflect.set(globalThis, GLOBAL_NAME, compute)
      return script.runInThisContext({ timeout, displayErrors: false }) as T
    } catch (error) {
      if (!hasErrno(error, 'ERR_SCRIPT_EXECUTION_TIMEOUT')) throw error
      timeout *= 2
    } finally {
      Reflect.deleteProperty(globalThis, GLOBAL_NAME)
    }
  } while (process.threadCpuUsage(start).user / 1000 < CPU_SHARE_MIN * timeoutMs)
  throw invalidArgument(`${subject}: too complex to evaluate in ${timeoutMs / 1000} s; simplify it`)
}
