/**
 * Reads the host's upstream name servers from its resolver configuration. The file is reloaded
 * regularly, since DHCP rewrites it. Servers on loopback are usable, because the resolver queries
 * them from the host's namespace. Source: resolv.conf(5).
 */
import { readFileSync } from 'node:fs'
import type { Clock } from '../../base/clock.ts'
import { catching, ignoreErrno } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { nameServers, searchDomains } from '../../host/resolv-conf.ts'

/** Maximum number of servers to use (`MAXNS`). */
const SERVERS_MAX = 3

/** Minimum interval between checks of the file. */
const CHECK_INTERVAL_MS = 5_000

/** The name servers listed in a resolv.conf file. */
export class ResolvConf {
  readonly #clock: Clock
  readonly #path: string
  /** The latest check of the file. Concurrent queries all wait for it. */
  #check: { readonly startedAtMs: number; readonly servers: Promise<string[]> } | undefined

  constructor(clock: Clock, path = '/etc/resolv.conf') {
    this.#clock = clock
    this.#path = path
  }

  /** Returns the addresses in order of preference, or none if the file is missing. */
  async servers(): Promise<readonly string[]> {
    const nowMs = this.#clock.monotonicMs()
    if (this.#check === undefined || nowMs - this.#check.startedAtMs >= CHECK_INTERVAL_MS)
      this.#check = { startedAtMs: nowMs, servers: this.#read() }
    return await this.#check.servers
  }

  async #read(): Promise<string[]> {
    return nameServers((await readTextFile(this.#path)) ?? '').slice(0, SERVERS_MAX)
  }

  /** Returns the current search domains. A file that containers cannot inherit has none. */
  searchDomains(): readonly string[] {
    const text = catching(() => readFileSync(this.#path, 'utf8'), ignoreErrno('ENOENT', 'EACCES'))
    return text === undefined ? [] : searchDomains(text)
  }
}
