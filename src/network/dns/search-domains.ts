/**
 * Tracks the search domains of this node's containers. A resolver that gets no address for `db`
 * tries `db.DOMAIN` next, so a name that is withheld from this site must be empty there too.
 * Nothing is read while no name is withheld.
 */
import { isDeepStrictEqual } from 'node:util'

export class SearchDomains {
  readonly #read: () => readonly string[]
  /** IDs of the services whose names depend on the domains. */
  readonly #users = new Set<string>()
  #domains: readonly string[] = []

  constructor(read: () => readonly string[]) {
    this.#read = () => [...new Set(read().map((domain) => domain.replace(/\.$/, '')))].toSorted()
  }

  /** Returns the domains, and records that the service depends on them. */
  use(serviceId: string): readonly string[] {
    if (this.#users.size === 0) this.#domains = this.#read()
    this.#users.add(serviceId)
    return this.#domains
  }

  release(serviceId: string): void {
    this.#users.delete(serviceId)
  }

  /** Reads the domains again, and returns the IDs of the services that are now stale. */
  refresh(): readonly string[] {
    if (this.#users.size === 0) return []
    const before = this.#domains
    this.#domains = this.#read()
    return isDeepStrictEqual(before, this.#domains) ? [] : [...this.#users]
  }
}
