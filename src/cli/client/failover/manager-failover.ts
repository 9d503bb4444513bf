/**
 * Chooses the manager that a command talks to, at its first request and again after a failure.
 * Hosts are tried one at a time if a login may prompt the user. A host gets none of the command's
 * requests until it has shown that it belongs to the context's swarm.
 */
import { once } from 'node:events'
import type { Agent } from 'node:http'
import { systemClock } from '../../../base/clock.ts'
import { within } from '../../../base/deadline.ts'
import { ApiClient, ApiError, ConnectionError, type Failover } from '../../../client/connection.ts'
import { printableLine } from '../../../base/printable.ts'
import type { Console } from '../../parser/command.ts'
import { openSshTunnel, type SshTunnel } from '../ssh-connection.ts'
import type { SshLogin } from '../ssh-login.ts'
import type { ContextHosts } from './context-hosts.ts'
import { OTHER_SWARM, probe, type Verdict } from './probe.ts'

/**
 * How long a host has to accept the connection, and then its daemon to answer. The last host gets
 * longer, so that a site behind a very slow link stays usable.
 */
const TIMEOUT_SECONDS = 10
const LAST_TIMEOUT_SECONDS = 30

/** How long the preferred host is tried alone, if the others can be tried at the same time. */
const HEAD_START_MS = 3000

const NO_LEADER = 'it has no leader'
const NOT_RUNNING = 'its daemon is not running'

interface Options {
  /** The CLI command, such as `service ls`. */
  readonly command: string
  readonly isLongLived: boolean
  /** If true, no login prompts the user, and nothing is printed. */
  readonly isUnattended?: boolean
  /** The agent of the command's client, which can then reuse the probe's connection. */
  readonly agent?: Agent
}

/** No host of a context can be used. */
export class NoManagerError extends ConnectionError {
  /** The reasons on one line: `Connection refused (HOST, HOST); it is locked (HOST)`. */
  readonly reasons: string

  constructor(message: string, verdicts: ReadonlyMap<string, Verdict>) {
    super(message)
    this.reasons = [...Map.groupBy(verdicts, ([, verdict]) => reasonOf(verdict))]
      .map(([reason, entries]) => `${reason} (${entries.map(([host]) => host).join(', ')})`)
      .join('; ')
  }
}

export class ManagerFailover implements Failover, Disposable {
  /** The host in use. */
  host: string
  readonly #hosts: ContextHosts
  readonly #console: Console
  readonly #options: Options
  readonly #tunnels = new Map<string, SshTunnel>()
  /** Hosts that the command has used. Their logins stay open, because it may still share them. */
  readonly #used = new Set<string>()
  readonly #disposal = new AbortController()
  #choice: Promise<string> | undefined
  #isChoosing = false

  constructor(hosts: ContextHosts, console: Console, options: Options) {
    this.host = hosts.first
    this.#hosts = hosts
    this.#console = console
    this.#options = options
  }

  get login(): SshLogin | undefined {
    return this.#tunnels.get(this.host)?.login
  }

  async socketPath(signal?: AbortSignal): Promise<string> {
    signal?.throwIfAborted()
    this.#choice ??= this.#choose()
    if (signal === undefined || !this.#isChoosing) return await this.#choice
    await Promise.race([this.#choice, once(signal, 'abort')])
    return await this.socketPath(signal)
  }

  reportFailure(socketPath: string): void {
    if (!this.#isChoosing && socketPath === this.#socketOf(this.host)) this.#choice = undefined
  }

  [Symbol.dispose](): void {
    this.#disposal.abort()
    for (const tunnel of this.#tunnels.values()) tunnel[Symbol.dispose]()
  }

  async #choose(): Promise<string> {
    this.#isChoosing = true
    const chosen = new AbortController()
    const signal = AbortSignal.any([chosen.signal, this.#disposal.signal])
    try {
      // One connection can fail while its host is fine, so the host in use gets another chance.
      const queue = new Set([...(this.#used.size > 0 ? [this.host] : []), ...this.#hosts.ordered()])
      const verdicts = await (this.#options.isUnattended === true
        ? this.#race(queue, signal)
        : this.#search(queue, signal))
      const host = this.#best(verdicts)
      this.#adopt(host, verdicts)
      return this.#socketOf(host)
    } catch (error) {
      this.#choice = undefined
      throw error
    } finally {
      this.#isChoosing = false
      chosen.abort()
      for (const [host, tunnel] of this.#tunnels) {
        if (!this.#used.has(host) && this.#tunnels.delete(host)) tunnel[Symbol.dispose]()
      }
    }
  }

  /** Probes hosts until one will do. */
  async #search(queue: Set<string>, signal: AbortSignal): Promise<ReadonlyMap<string, Verdict>> {
    const verdicts = new Map<string, Verdict>()
    for (const host of queue) {
      const isLast = verdicts.size === queue.size - 1
      const seconds = isLast ? LAST_TIMEOUT_SECONDS : TIMEOUT_SECONDS
      const verdict = await this.#probe(host, seconds, signal)
      signal.throwIfAborted()
      verdicts.set(host, verdict)
      if (this.#willDo(host, verdict)) break
      if (!('managerIds' in verdict)) continue
      for (const named of this.#hosts.addressesOf(verdict.managerIds)) queue.add(named)
    }
    return verdicts
  }

  /** Probes hosts concurrently until one will do, so that their timeouts do not add up. */
  async #race(queue: Set<string>, signal: AbortSignal): Promise<ReadonlyMap<string, Verdict>> {
    const verdicts = new Map<string, Verdict>()
    const found = Promise.withResolvers<true>()
    const ask = async (host: string): Promise<void> => {
      queue.add(host)
      const verdict = await this.#probe(host, TIMEOUT_SECONDS, signal)
      signal.throwIfAborted()
      verdicts.set(host, verdict)
      if (this.#willDo(host, verdict)) return found.resolve(true)
      const named = 'managerIds' in verdict ? this.#hosts.addressesOf(verdict.managerIds) : []
      await Promise.all(named.filter((other) => !queue.has(other)).map(ask))
    }
    const [first = this.host, ...others] = queue
    const firstAsked = ask(first)
    if (await within(systemClock, HEAD_START_MS, Promise.race([found.promise, firstAsked]))) {
      return verdicts
    }
    await Promise.race([found.promise, Promise.all([firstAsked, ...others.map(ask)])])
    return new Map(
      [...verdicts].toSorted(([a], [b]) => [...queue].indexOf(a) - [...queue].indexOf(b)),
    )
  }

  #willDo(host: string, verdict: Verdict): boolean {
    if (verdict.type === 'manager') return verdict.hasLeader
    // A context for a node that was never seen as a manager means that very node.
    const { first, hasSeenSwarm, isList } = this.#hosts
    return verdict.type === 'not-manager' && host === first && !hasSeenSwarm && !isList
  }

  async #probe(host: string, timeoutSeconds: number, signal: AbortSignal): Promise<Verdict> {
    const { command, isLongLived, isUnattended = false, agent } = this.#options
    if (host.startsWith('ssh:') && !this.#tunnels.has(host)) {
      const options = { isLongLived, isUnattended, failover: { timeoutSeconds } }
      this.#tunnels.set(host, await openSshTunnel(host, options))
    }
    const tunnel = this.#tunnels.get(host)
    // The clock starts after the login, because the user may be typing a password.
    const timeout = new AbortController()
    let seconds = 0
    const timer = setInterval(() => {
      if (tunnel?.login.isOpen !== false && ++seconds > timeoutSeconds) timeout.abort()
    }, 1000)
    try {
      const client = new ApiClient(host, command, this.#socketOf(host), agent)
      return await probe(client, this.#hosts, AbortSignal.any([timeout.signal, signal]))
    } catch (error) {
      if (timeout.signal.aborted) return { type: 'unusable', reason: 'its daemon does not answer' }
      if (error instanceof ApiError) return { type: 'unusable', reason: error.message }
      if (!(error instanceof ConnectionError)) throw error
      return { type: 'unusable', reason: shortReason((await tunnel?.failure()) ?? error.message) }
    } finally {
      clearInterval(timer)
    }
  }

  /**
   * Without a leader, a manager still serves reads. Without a manager, the context's own host gives
   * its usual answers, such as how to unlock it.
   * @throws ConnectionError
   */
  #best(verdicts: ReadonlyMap<string, Verdict>): string {
    const { first, name } = this.#hosts
    const all = [...verdicts]
    const [host] =
      all.find((entry) => this.#willDo(...entry)) ??
      all.find(([, { type }]) => type === 'manager') ??
      all.find(([other, { type }]) => other === first && type !== 'unusable') ??
      []
    if (host !== undefined) return host
    const advice = all.some(([, verdict]) => reasonOf(verdict) === OTHER_SWARM)
      ? 'If the swarm was created again, or its managers have other addresses'
      : 'If its managers have other addresses'
    const start = all.some(([, verdict]) => reasonOf(verdict) === NOT_RUNNING)
      ? 'Start the daemon on a manager: run `systemctl start skein` or `skein daemon` there.\n'
      : ''
    throw new NoManagerError(
      `Cannot connect to any manager of context "${name}":\n${reasonLines(verdicts)}${start}` +
        `${advice}, run: skein context update ${name} --host ssh://USER@HOST`,
      verdicts,
    )
  }

  #adopt(host: string, verdicts: ReadonlyMap<string, Verdict>): void {
    const previous = this.host
    const isFirstChoice = this.#used.size === 0
    this.host = host
    this.#used.add(host)
    const verdict = verdicts.get(host)
    if (host !== previous) {
      const failure = verdicts.get(previous)
      const reason = failure
        ? `is unavailable: ${reasonOf(failure)}`
        : `was unavailable a short while ago: ${this.#hosts.recentFailure(previous)?.reason}`
      this.#note(`Using the manager ${host}, because ${previous} ${reason}\n`)
    } else if (isFirstChoice && verdict?.type !== 'manager' && verdicts.size > 1) {
      const problem = `no manager of context "${this.#hosts.name}" is available`
      this.#note(`WARNING: ${problem}:\n${reasonLines(verdicts)}`)
    }
    if (verdict?.type !== 'manager') return
    // An election is over in seconds, so a missing leader is not held against a host.
    const failed = [...verdicts].filter(([, { type }]) => type !== 'manager')
    const reasons = new Map(failed.map(([other, failure]) => [other, reasonOf(failure)]))
    this.#hosts.remember({ ...verdict, host }, reasons)
  }

  #note(text: string): void {
    if (this.#options.isUnattended !== true) this.#console.writeError(text)
  }

  #socketOf(host: string): string {
    return this.#tunnels.get(host)?.socketPath ?? host.replace(/^unix:\/\//, '')
  }
}

function reasonOf(verdict: Verdict): string {
  return verdict.type === 'manager' ? NO_LEADER : printableLine(verdict.reason)
}

function reasonLines(verdicts: ReadonlyMap<string, Verdict>): string {
  return [...verdicts].map(([host, verdict]) => `  ${host}: ${reasonOf(verdict)}\n`).join('')
}

/** Reduces the output of `ssh`, or of the `skein` that it ran, to one phrase. */
function shortReason(output: string): string {
  if (output.includes('Cannot connect to the Skein daemon')) return NOT_RUNNING
  const line = output.trim().split('\n').at(-1)?.trim() ?? ''
  return line.replace(/^ssh: (?:connect to host \S+ port \d+: )?/, '') || 'the connection was lost'
}
