/**
 * Joins a swarm with the token in `--join-token-file`, and retries for as long as the node is not a
 * member. Each attempt reads the file and resolves its host names again.
 *
 * The node stays `inactive`, and creates no key, until a manager's port answers. An image that was
 * booted out of reach of the swarm therefore has no identity that its copies would share.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { backoffMs } from '../../../base/backoff.ts'
import type { BaseComponents } from '../../../base/components.ts'
import { SwarmError, errorText, isSwarmError, preconditionError } from '../../../base/errors.ts'
import { newIdentifier } from '../../../base/identifiers.ts'
import { RetryLoop } from '../../../base/retry-loop.ts'
import { parseHostPort } from '../../../mesh/addresses.ts'
import type { SearchSettings } from '../../discovery/discovery.ts'
import { searchForManagers } from '../../discovery/find-managers.ts'
import type { JoinRequest } from '../../interfaces.ts'
import type { AddressOptions } from '../../membership-file.ts'
import { causeKey } from '../../resumption.ts'
import type { OnHostChange } from '../../self-report.ts'
import { NODE_KEY_FILE } from '../../swarm-directory.ts'
import type { UnattendedJoin } from '../join-cluster.ts'
import { addressesFor } from '../start.ts'
import { probe, type Route } from './probe.ts'
import { readTokenFile, type TokenFile } from './token-file.ts'
import { UsedTokens } from './used-tokens.ts'

const BACKOFF = { backoffMinMs: 500, backoffMaxMs: 30_000 }

/**
 * The pause after a manager has refused the token, unless the file changes. Frequent failures would
 * make the manager throttle every machine behind the same router (`failure-backoff.ts`).
 */
const REFUSED_PAUSE = { minMs: 15_000, maxMs: 300_000 }

/** The pause after an admitted node has failed to start. Each such attempt leaves a down node. */
const FAILED_START_PAUSE_MS = 3_600_000

interface Components extends BaseComponents {
  readonly search?: SearchSettings | undefined
  readonly onHostChange?: OnHostChange | undefined
}

interface Options extends AddressOptions {
  readonly path: string
  readonly dataDirectory: string
}

interface Membership {
  /** Whether the node has a membership, even one that it cannot resume. */
  isMember(): boolean
  join(request: JoinRequest, unattended: UnattendedJoin): Promise<unknown>
}

export class AutoJoin {
  readonly #components: Components
  readonly #options: Options
  readonly #membership: Membership
  readonly #used: UsedTokens
  readonly #loop: RetryLoop
  readonly #unsubscribe: (() => void) | undefined
  readonly #loggedCauses = new Set<string>()
  #wasExposed = false
  #cancellation = new AbortController()
  #suspensions = 0
  /** Whether the file has been checked for a token during the current membership. */
  #hasRecordedToken = false
  #obstacle = 'looking for a manager'
  #refusals = 0
  /** No manager is contacted until `untilMs`, while the file has this content. */
  #pause: { readonly content: string; readonly untilMs: number } | undefined

  constructor(components: Components, options: Options, membership: Membership) {
    this.#components = components
    this.#options = options
    this.#membership = membership
    this.#used = new UsedTokens(options.dataDirectory)
    this.#loop = new RetryLoop(components, BACKOFF, {
      isNeeded: () => this.#suspensions === 0 && !(membership.isMember() && this.#hasRecordedToken),
      attempt: async () => {
        if (!membership.isMember()) await this.#attempt(this.#cancellation.signal)
        await this.#recordTokenIfMember()
      },
    })
    this.#unsubscribe = components.onHostChange?.(() => this.#loop.nudge())
    this.#loop.schedule(0)
  }

  /** Why the node has not joined. */
  get notice(): string {
    return `not joined with the token file ${this.#options.path}: ${this.#obstacle}`
  }

  /** Cancels the current attempt, and runs an operation that may begin or end a membership. */
  async suspendFor<T>(operation: () => Promise<T>): Promise<T> {
    this.#suspensions += 1
    try {
      this.#loop.pause()
      await this.#cancelAttempt()
      await this.#recordTokenIfMember()
      return await operation()
    } finally {
      this.#hasRecordedToken = false
      this.#suspensions -= 1
      this.#loop.restart(0)
    }
  }

  async stop(): Promise<void> {
    this.#unsubscribe?.()
    this.#loop.stop()
    await this.#cancelAttempt()
  }

  async #cancelAttempt(): Promise<void> {
    this.#cancellation.abort()
    this.#cancellation = new AbortController()
    await this.#loop.settled()
  }

  async #attempt(signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#components
    try {
      const file = await this.#read()
      if (await this.#used.has(file.token)) throw this.#usedTokenError()
      const { content, untilMs = 0 } = this.#pause ?? {}
      if (content === contentOf(file) && clock.monotonicMs() < untilMs) return
      await this.#joinAnyManager(file, signal)
      log.info({ path: this.#options.path }, 'joined the swarm with the token file')
      this.#loggedCauses.clear()
      this.#obstacle = 'looking for a manager'
      await this.#record(file.token)
    } catch (error) {
      if (!signal.aborted) this.#report(error)
    }
  }

  /** @throws the reasons why no manager admitted the node */
  async #joinAnyManager(file: TokenFile, signal: AbortSignal): Promise<void> {
    const errors: unknown[] = []
    const progress = { isAdmitted: false }
    const unattended = { signal, onAdmitted: () => (progress.isAdmitted = true) }
    for await (const route of this.#routes(file, signal, errors)) {
      signal.throwIfAborted()
      try {
        await this.#membership.join(this.#request(file.token, route), unattended)
        return
      } catch (error) {
        errors.unshift(error)
        if (progress.isAdmitted) break
      }
    }
    const keyPath = join(this.#options.dataDirectory, 'swarm', NODE_KEY_FILE)
    if (progress.isAdmitted && !existsSync(keyPath)) this.#pauseFor(file, FAILED_START_PAUSE_MS)
    else if (errors.some((error) => isSwarmError(error, 'UNAUTHENTICATED'))) {
      this.#pauseFor(file, backoffMs(this.#refusals++, REFUSED_PAUSE))
    }
    throw new SwarmError('UNAVAILABLE', [...new Set(errors.map(errorText))].join('; '))
  }

  /**
   * @yields the addresses that answer: first those in the file and the daemon's seeds, and then
   * those on the local networks. The failures are added to `errors`.
   */
  async *#routes(file: TokenFile, signal: AbortSignal, errors: unknown[]): AsyncGenerator<Route> {
    const { clock, random, search } = this.#components
    const listed = new Set([...file.addresses, ...(search?.seeds ?? [])])
    const answering = async (addresses: Iterable<string>): Promise<readonly Route[]> => {
      const results = await Promise.allSettled(
        Array.from(addresses, (address) => probe(clock, address, signal)),
      )
      for (const result of results) if (result.status === 'rejected') errors.push(result.reason)
      return results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []))
    }
    yield* await answering(listed)
    if (search?.isOnLink !== true) {
      if (listed.size === 0) errors.push('it has no address, and discovery is off')
      return
    }
    const listenHost = parseHostPort(this.#options.listenAddress).host
    const query = { token: file.token, nodeId: newIdentifier(random), listenHost, signal }
    const { found, silence } = await searchForManagers(this.#components, query)
    if (found.length === 0) errors.push(`discovery: ${silence}`)
    yield* await answering(found.filter((address) => !listed.has(address)))
  }

  /** If the machine has several addresses, it advertises the one that leads to the manager. */
  #request(token: string, { address, localHost }: Route): JoinRequest {
    const defaults = { listenAddress: '', advertiseAddress: '', availability: 'active' } as const
    const request = { ...defaults, remoteAddresses: [address], token }
    if (this.#options.advertiseAddress !== '') return request
    try {
      addressesFor(request, this.#options)
      return request
    } catch (error) {
      if (!isSwarmError(error, 'INVALID_ARGUMENT') || address.includes('%')) throw error
      return { ...request, advertiseAddress: localHost }
    }
  }

  #pauseFor(file: TokenFile, pauseMs: number): void {
    const untilMs = this.#components.clock.monotonicMs() + pauseMs
    this.#pause = { content: contentOf(file), untilMs }
  }

  async #read(): Promise<TokenFile> {
    const { path } = this.#options
    const file = await readTokenFile(path)
    if (file.isExposed && !this.#wasExposed) {
      const warning = 'other users can read the token file; restrict it with chmod 600'
      this.#components.log.warn({ path }, warning)
    }
    this.#wasExposed = file.isExposed
    return file
  }

  async #recordTokenIfMember(): Promise<void> {
    if (!this.#membership.isMember()) return
    // A member does not need the file, which may be on a drive that has been unplugged.
    const file = await this.#read().catch(() => undefined)
    if (file !== undefined) await this.#record(file.token)
    this.#hasRecordedToken = true
  }

  async #record(token: string): Promise<void> {
    await this.#used.add(token).catch((error: unknown) => {
      this.#components.log.warn({ err: error }, 'could not record that the token file was used')
    })
  }

  #usedTokenError(): SwarmError {
    return preconditionError(
      'this machine has left a swarm or was removed, and does not rejoin with the same token; ' +
        `put another token in the file, or delete ${this.#used.path}`,
    )
  }

  #report(error: unknown): void {
    this.#obstacle = errorText(error)
    const cause = causeKey(isSwarmError(error) ? error : new SwarmError('INTERNAL', this.#obstacle))
    if (this.#loggedCauses.has(cause)) return
    this.#loggedCauses.add(cause)
    const { path } = this.#options
    this.#components.log.warn({ path, err: error }, 'cannot join with the token file yet')
  }
}

function contentOf({ token, addresses }: TokenFile): string {
  return [token, ...addresses].join(' ')
}
