import { resolve } from 'node:path'
import { SwarmError } from '../../base/errors.ts'

/**
 * Delays tasks that mount the API socket until the API is listening. Otherwise they could start
 * before the socket exists.
 */
export class ApiSocket implements Disposable {
  readonly #path: string
  readonly #listening = Promise.withResolvers<string>()

  constructor(path: string) {
    this.#path = path
    // If no task is waiting, the rejection at shutdown must not count as unhandled.
    this.#listening.promise.catch(() => {})
  }

  /** Resolves to the socket's absolute path once the API is listening. @throws SHUTTING_DOWN */
  readonly whenListening = (): Promise<string> => this.#listening.promise

  onListening(): void {
    this.#listening.resolve(resolve(this.#path))
  }

  /** Rejects the tasks that are still waiting, so that they do not delay shutdown. */
  [Symbol.dispose](): void {
    this.#listening.reject(new SwarmError('SHUTTING_DOWN', 'api: the daemon is stopping'))
  }
}
