/**
 * Tracks the attach sessions that are still delivering output. Once `docker run` has a container's
 * exit code, it ignores errors in the output stream and would exit with 0 even if the stream
 * failed. So the wait response is delayed until the output is delivered, and includes the error if
 * delivery fails.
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
    try {
      await proxied
    } finally {
      this.#sessions.delete(session)
    }
  }

  /** Waits for the container's current sessions, and returns why one of them failed, if any did. */
  async failure(containerId: string): Promise<string | undefined> {
    const sessions = [...this.#sessions].filter((session) => session.containerId === containerId)
    const failures = await Promise.all(sessions.map((session) => session.failure))
    return failures.find((failure) => failure !== undefined)
  }
}
