/**
 * Translates the recording's IDs, versions, tokens and addresses into those of the swarm under
 * test.
 */
import type { Comparison, KnownIds } from './compare.ts'
import { ID } from './masks.ts'

/** Learns the mapping from responses and applies it to requests. */
export class Translation {
  readonly #knownIds = new Map<string, string>()
  readonly #addresses: ReadonlyMap<string, string>

  /** `addresses` maps recorded addresses to ours. */
  constructor(addresses: ReadonlyMap<string, string>) {
    this.#addresses = addresses
  }

  get knownIds(): KnownIds {
    return this.#knownIds
  }

  learn({ pairs }: Comparison): void {
    for (const [recorded, ours] of pairs) {
      // An object's ID never changes, but its version does.
      if (recorded.startsWith('version ') || !this.#knownIds.has(recorded)) {
        this.#knownIds.set(recorded, ours)
      }
    }
  }

  /** Maps `recorded` to `ours` from now on. */
  set(recorded: string, ours: string): void {
    this.#knownIds.set(recorded, ours)
  }

  /**
   * Returns the object version in our swarm that corresponds to a recorded version, or undefined if
   * no response has contained it.
   */
  translateVersion(recorded: string): string | undefined {
    return this.#knownIds.get(`version ${recorded}`)
  }

  translateText(text: string): string {
    const translated = text.replaceAll(ID, (id) => this.#knownIds.get(id) ?? id)
    const pattern = /\b127\.\d+\.\d+\.\d+\b/g
    return translated.replaceAll(pattern, (address) => this.#addresses.get(address) ?? address)
  }

  /** Translates every string in a JSON value. */
  translateValue(value: unknown): unknown {
    if (typeof value === 'string') return this.translateText(value)
    if (Array.isArray(value)) return value.map((item) => this.translateValue(item))
    if (typeof value !== 'object' || value === null) return value
    return Object.fromEntries(
      Object.entries(value).map(([name, item]) => [
        this.translateText(name),
        this.translateValue(item),
      ]),
    )
  }
}
