/**
 * Reads the host's upstream name servers from its resolver configuration. The file is reloaded when
 * it changes, since DHCP rewrites it. Servers on loopback are usable, because the resolver queries
 * them from the host's namespace. Source: resolv.conf(5).
 */
import { readFileSync } from 'node:fs'
import { readFile, stat } from 'node:fs/promises'
import type { Clock } from '../../base/clock.ts'
import { catching, hasErrno, ignoreErrno } from '../../base/errors.ts'
import { nameServers, searchDomains } from '../../host/resolv-conf.ts'

/** Maximum number of servers to use (`MAXNS`). */
const SERVERS_MAX = 3

/** Minimum interval between checks of the file. */
const CHECK_INTERVAL_MS = 5_000

/** The name servers listed in a resolv.conf file. */
export class ResolvConf {
  readonly #clock: Clock
  readonly #path: string
  #servers: readonly string[] = []
  #modifiedAtMs: number | undefined
  /** The latest check of the file. Concurrent queries all wait for it. */
  #check: { readonly startedAtMs: number; readonly done: Promise<void> } | undefined

  constructor(clock: Clock, path = '/etc/resolv.conf') {
    this.#clock = clock
    this.#path = path
  }

  /** Returns the addresses in order of preference, or none if the file is missing. */
  async servers(): Promise<readonly string[]> {
    const nowMs = this.#clock.monotonicMs()
    if (this.#check === undefined || nowMs - this.#check.startedAtMs >= CHECK_INTERVAL_MS)
      this.#check = { startedAtMs: nowMs, done: this.#reload() }
    await this.#check.done
    return this.#servers
  }

  /** Returns the current search domains. A file that containers cannot inherit has none. */
  searchDomains(): readonly string[] {
    const text = catching(() => readFileSync(this.#path, 'utf8'), ignoreErrno('ENOENT', 'EACCES'))
    return text === undefined ? [] : searchDomains(text)
  }

  async #reload(): Promise<void> {
    try {
      const { mtimeMs } = await stat(this.#path)
      if (mtimeMs !== this.#modifiedAtMs) {
        this.#servers = nameServers(await readFile(this.#path, 'utf8')).slice(0, SERVERS_MAX)
        this.#modifiedAtMs = mtimeMs
      }
    } catch (error) {
      if (!hasErrno(error, 'ENOENT')) throw error
      this.#servers = []
      this.#modifiedAtMs = undefined
    }
  }
}
