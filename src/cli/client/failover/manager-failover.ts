/**
 * Chooses the manager that a command talks to, at its first request and again after a failure.
 * Hosts are tried one at a time, because each login may prompt the user. A host gets none of the
 * command's requests until it has shown that it belongs to the context's swarm.
 */
import { once } from 'node:events'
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

const NO_LEADER = 'it has no leader'
const NOT_RUNNING = 'its daemon is not running'

interface Options {
  /** The CLI command, such as `service ls`. */
  readonly command: string
  readonly isLongLived: boolean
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
    try {
      const verdicts = await this.#search()
      const host = this.#best(verdicts)
      this.#adopt(host, verdicts)
      return this.#socketOf(host)
    } catch (error) {
      this.#choice = undefined
      throw error
    } finally {
      this.#isChoosing = false
      for (const [host, tunnel] of this.#tunnels) {
        if (!this.#used.has(host) && this.#tunnels.delete(host)) tunnel[Symbol.dispose]()
      }
    }
  }

  /** Probes hosts until one will do. */
  async #search(): Promise<ReadonlyMap<string, Verdict>> {
    const verdicts = new Map<string, Verdict>()
    // One connection can fail while its host is fine, so the host in use gets another chance.
    const queue = new Set([...(this.#used.size > 0 ? [this.host] : []), ...this.#hosts.ordered()])
    for (const host of queue) {
      const isLast = verdicts.size === queue.size - 1
      const verdict = await this.#probe(host, isLast ? LAST_TIMEOUT_SECONDS : TIMEOUT_SECONDS)
      this.#disposal.signal.throwIfAborted()
      verdicts.set(host, verdict)
      if (this.#willDo(host, verdict)) break
      if (!('managerIds' in verdict)) continue
      for (const named of this.#hosts.addressesOf(verdict.managerIds)) queue.add(named)
    }
    return verdicts
  }

  #willDo(host: string, verdict: Verdict): boolean {
    if (verdict.type === 'manager') return verdict.hasLeader
    // A context for a node that was never seen as a manager means that very node.
    const { first, hasSeenSwarm, isList } = this.#hosts
    return verdict.type === 'not-manager' && host === first && !hasSeenSwarm && !isList
  }

  async #probe(host: string, timeoutSeconds: number): Promise<Verdict> {
    const { command, isLongLived } = this.#options
    if (host.startsWith('ssh:') && !this.#tunnels.has(host)) {
      const options = { isLongLived, failover: { timeoutSeconds } }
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
      const client = new ApiClient(host, command, this.#socketOf(host))
      return await probe(client, this.#hosts, timeout.signal)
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
    throw new ConnectionError(
      `Cannot connect to any manager of context "${name}":\n${reasonLines(verdicts)}${start}` +
        `${advice}, run: skein context update ${name} --host ssh://USER@HOST`,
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
      this.#console.writeError(`Using the manager ${host}, because ${previous} ${reason}\n`)
    } else if (isFirstChoice && verdict?.type !== 'manager' && verdicts.size > 1) {
      const problem = `no manager of context "${this.#hosts.name}" is available`
      this.#console.writeError(`WARNING: ${problem}:\n${reasonLines(verdicts)}`)
    }
    if (verdict?.type !== 'manager') return
    // An election is over in seconds, so a missing leader is not held against a host.
    const failed = [...verdicts].filter(([, { type }]) => type !== 'manager')
    const reasons = new Map(failed.map(([other, failure]) => [other, reasonOf(failure)]))
    this.#hosts.remember({ ...verdict, host }, reasons)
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
