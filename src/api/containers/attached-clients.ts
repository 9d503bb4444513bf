/**
 * Tracks the attach sessions that are still delivering output. Once `docker run` has a container's
 * exit code, it ignores errors in the output stream and would exit with 0 even if the stream
 * failed. So the wait response is delayed until the output is delivered, and includes the error if
 * delivery fails, however long before the exit that happened.
 */
import { errorText, isSwarmError } from '../../base/errors.ts'

interface Session {
  readonly containerId: string
  /** Why the output is incomplete; undefined if it is complete or the client left. */
  readonly failure: Promise<string | undefined>
}

/** The attach sessions of one API server. */
export class AttachedClients {
  readonly #sessions = new Set<Session>()
  /** The waits in progress, each with the first failure of a session that ended during it. */
  readonly #waits = new Set<{ readonly containerId: string; failure?: string | undefined }>()

  /**
   * Tracks an attach session until `proxied` settles, and settles with it. `signal` is the
   * request's abort signal.
   */
  async track(containerId: string, proxied: Promise<void>, signal: AbortSignal): Promise<void> {
    const failure = proxied.then(
      () => (isSwarmError(signal.reason, 'SHUTTING_DOWN') ? errorText(signal.reason) : undefined),
      errorText,
    )
    const session = { containerId, failure }
    this.#sessions.add(session)
    const text = await failure
    this.#sessions.delete(session)
    for (const wait of this.#waits) if (wait.containerId === containerId) wait.failure ??= text
    await proxied
  }

  /**
   * Waits for `exit` and then for the container's sessions. Returns why a session has failed since
   * this call, if any has.
   * @throws the error of `exit`
   */
  async failure(containerId: string, exit: Promise<unknown>): Promise<string | undefined> {
    const wait = { containerId, failure: undefined }
    this.#waits.add(wait)
    try {
      await exit
      const sessions = [...this.#sessions].filter((session) => session.containerId === containerId)
      const failures = await Promise.all(sessions.map((session) => session.failure))
      return [wait.failure, ...failures].find((failure) => failure !== undefined)
    } finally {
      this.#waits.delete(wait)
    }
  }
}
