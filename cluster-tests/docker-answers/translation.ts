/**
 * Translates the recording's IDs, versions, tokens and addresses into those of the swarm under
 * test.
 */
import type { Comparison, KnownIds } from './compare.ts'
import { ID } from './masks.ts'

/** Learns the mapping from responses and applies it to requests. */
export class Translation {
  readonly #known = new Map<string, string>()
  readonly #addresses: ReadonlyMap<string, string>

  /** `addresses` maps recorded addresses to ours. */
  constructor(addresses: ReadonlyMap<string, string>) {
    this.#addresses = addresses
  }

  get known(): KnownIds {
    return this.#known
  }

  learn({ pairs }: Comparison): void {
    for (const [recorded, ours] of pairs) {
      // An object's ID never changes, but its version does.
      if (recorded.startsWith('version ') || !this.#known.has(recorded)) {
        this.#known.set(recorded, ours)
      }
    }
  }

  /** Maps `recorded` to `ours` from now on. */
  set(recorded: string, ours: string): void {
    this.#known.set(recorded, ours)
  }

  /** Returns our version for a recorded one, or undefined if no response has contained it. */
  version(recorded: string): string | undefined {
    return this.#known.get(`version ${recorded}`)
  }

  text(text: string): string {
    const translated = text.replaceAll(ID, (id) => this.#known.get(id) ?? id)
    const pattern = /\b127\.\d+\.\d+\.\d+\b/g
    return translated.replaceAll(pattern, (address) => this.#addresses.get(address) ?? address)
  }

  /** Translates every string in a JSON value. */
  value(value: unknown): unknown {
    if (typeof value === 'string') return this.text(value)
    if (Array.isArray(value)) return value.map((item) => this.value(item))
    if (typeof value !== 'object' || value === null) return value
    return Object.fromEntries(
      Object.entries(value).map(([name, item]) => [this.text(name), this.value(item)]),
    )
  }
}
