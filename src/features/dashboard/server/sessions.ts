/**
 * The browsers that are signed in. Everything that a session has open ends when its signal aborts.
 *
 * Sessions are kept only in memory. If keys are reusable, a session's token includes its key, so
 * that the next request can start the session again after the daemon has restarted.
 */
import { hashCredential, newCredential, type Role } from '../credentials.ts'
import type { Clock } from '../../../base/clock.ts'
import { SwarmError } from '../../../base/errors.ts'
import type { ApiClient } from '../../../client/connection.ts'
import type { SwarmSummary } from '../../../client/swarm-summary.ts'
import type { BaseComponents } from '../../../base/components.ts'

/**
 * A further sign-in ends the same user's least recently used session.
 * @limit access Dashboard sessions of one token.
 */
export const USER_SESSIONS_MAX = 32

/** A session expires after this long without a request or an open WebSocket. */
export const SESSION_IDLE_MS = 12 * 3_600_000

/** Further WebSockets are refused, so that one browser cannot use up the server's connections. */
export const SESSION_SOCKETS_MAX = 32

/** Someone who has presented a valid key or token. */
export interface Identity {
  readonly user: string
  readonly role: Role
  /** Aborts if the credential is revoked. */
  readonly revoked?: AbortSignal
  /** The context that leads to the swarm, in `skein ui`. */
  readonly context?: string | undefined
  /** Set if the user has several swarms. Each request must then name its context. */
  readonly swarms?: SwarmList
  /** Returns a client that acts for the user. The audit log records `command`. */
  client(command: string): ApiClient
}

export interface SwarmList {
  readonly contexts: readonly string[]
  /** Reports a failure in the summary, instead of throwing it. */
  summarise(context: string, signal: AbortSignal): Promise<SwarmSummary>
  /** Returns who the user is in that swarm. @throws ApiError, CommandError, ConnectionError */
  open(context: string, signal: AbortSignal): Promise<Identity>
}

export class Session {
  readonly identity: Identity
  readonly signal: AbortSignal
  readonly clock: Clock
  readonly #ended = new AbortController()
  #usedMs: number
  #sockets = 0

  constructor(clock: Clock, identity: Identity) {
    this.identity = identity
    this.signal = AbortSignal.any([this.#ended.signal, ...[identity.revoked ?? []].flat()])
    this.clock = clock
    this.#usedMs = clock.monotonicMs()
  }

  get idleMs(): number {
    return this.#sockets > 0 ? 0 : this.clock.monotonicMs() - this.#usedMs
  }

  get isValid(): boolean {
    return !this.signal.aborted && this.idleMs < SESSION_IDLE_MS
  }

  touch(): void {
    this.#usedMs = this.clock.monotonicMs()
  }

  /** Counts a WebSocket until `closed` aborts. @throws RESOURCE_EXHAUSTED */
  addSocket(closed: AbortSignal): void {
    if (this.#sockets >= SESSION_SOCKETS_MAX) {
      const message = `at most ${SESSION_SOCKETS_MAX} streams can be open; close some tabs`
      throw new SwarmError('RESOURCE_EXHAUSTED', message)
    }
    this.#sockets += 1
    closed.addEventListener('abort', () => {
      this.#sockets -= 1
      this.touch()
    })
  }

  /** Returns a client for making changes. @throws PERMISSION_DENIED */
  writer(command: string): ApiClient {
    if (this.identity.role === 'full') return this.identity.client(command)
    throw new SwarmError('PERMISSION_DENIED', 'you are signed in with the read-only role')
  }

  /**
   * Returns the session for one request to a context's swarm. The session itself has no current
   * swarm, because tabs share it.
   * @throws NOT_FOUND, and the errors of {@link SwarmList.open}
   */
  async within(context: string | undefined, signal: AbortSignal): Promise<Session> {
    if (context === undefined) return this
    const identity = await this.swarms().open(context, signal)
    return new Session(this.clock, { ...identity, revoked: this.signal })
  }

  /** @throws NOT_FOUND */
  swarms(): SwarmList {
    if (this.identity.swarms !== undefined) return this.identity.swarms
    throw new SwarmError('NOT_FOUND', 'this dashboard serves only one swarm')
  }

  end(): void {
    this.#ended.abort(signedOut())
  }
}

export interface SessionComponents extends BaseComponents {
  /** Checks a one-time key or a token. @throws UNAUTHENTICATED */
  readonly authenticate: (key: string) => Identity
  readonly areKeysReusable: boolean
}

export class Sessions {
  readonly #components: SessionComponents
  /** Keyed by the hash of the session's token. */
  readonly #sessions = new Map<string, Session>()

  constructor(components: SessionComponents) {
    this.#components = components
  }

  /** @throws UNAUTHENTICATED */
  start(
    key: string,
    address: string | undefined,
  ): { readonly token: string; readonly identity: Identity } {
    const { random, areKeysReusable } = this.#components
    const token = `${areKeysReusable ? `${key}.` : ''}${newCredential(random)}`
    return { token, identity: this.#add(token, key, address).identity }
  }

  /** @throws UNAUTHENTICATED */
  find(token: string, address: string | undefined): Session {
    const session = this.#sessions.get(hashCredential(token))
    if (session?.isValid === true) {
      session.touch()
      return session
    }
    if (!this.#components.areKeysReusable) throw signedOut()
    const [key = ''] = token.split('.', 1)
    return this.#add(token, key, address)
  }

  #add(token: string, key: string, address: string | undefined): Session {
    const identity = this.#components.authenticate(key)
    const { user, role } = identity
    this.#components.log.info({ user, role, address }, 'signed in to the dashboard')
    const own = [...this.#sessions.values()].filter(
      (session) => session.isValid && session.identity.user === user,
    )
    if (own.length >= USER_SESSIONS_MAX) own.toSorted((a, b) => b.idleMs - a.idleMs)[0]?.end()
    for (const [hash, session] of this.#sessions) if (!session.isValid) this.#sessions.delete(hash)
    const added = new Session(this.#components.clock, identity)
    this.#sessions.set(hashCredential(token), added)
    return added
  }
}

function signedOut(): SwarmError {
  return new SwarmError('UNAUTHENTICATED', 'you are not signed in, or your session has ended')
}
