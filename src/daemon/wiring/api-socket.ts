/** The API's socket, for tasks that mount it: they may start before the API listens. */
import { resolve } from 'node:path'
import { SwarmError } from '../../base/errors.ts'

/** Gives the socket's path when there is one. */
export class LateSocket implements Disposable {
  readonly #path = Promise.withResolvers<string>()

  constructor() {
    // It may be that nobody waits.
    this.#path.promise.catch(() => {})
  }

  /** Resolves when the API listens. @throws SHUTTING_DOWN */
  readonly path = (): Promise<string> => this.#path.promise

  open(path: string): void {
    this.#path.resolve(resolve(path))
  }

  /** A task that still waits must not hold up the daemon's end. */
  [Symbol.dispose](): void {
    this.#path.reject(new SwarmError('SHUTTING_DOWN', 'api: the daemon ends'))
  }
}
