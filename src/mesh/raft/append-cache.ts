/** Appends that were sent or received lately, by their digest (`site-relay.ts`). */
import { createHash } from 'node:crypto'
import { within } from '../../base/deadline.ts'
import { INFLIGHT_BYTES_MAX } from '../../raft/runtime/options.ts'

/** What an append costs besides its bytes, generously. */
const OVERHEAD_BYTES = 1_024

/** One append, without what differs from receiver to receiver. */
interface ShelvedAppend {
  readonly digest: string
  readonly bytes: Uint8Array
  /** Members to whom this node has sent the bytes. */
  readonly holders: Set<string>
}

/** SHA-256, as text. */
export function digestOf(bytes: Uint8Array): string {
  return createHash('sha256').update(bytes).digest('base64url')
}

/** Holds as much as Raft lets be under way to one member; then the oldest goes. */
export class AppendShelf {
  readonly #appends = new Map<string, ShelvedAppend>()
  readonly #waiters = new Set<(append: ShelvedAppend) => void>()
  #sizeBytes = 0

  /** Keeps a copy, unless there is one. */
  put(bytes: Uint8Array): ShelvedAppend {
    const digest = digestOf(bytes)
    const known = this.#appends.get(digest)
    if (known !== undefined) return known
    const append = { digest, bytes: new Uint8Array(bytes), holders: new Set<string>() }
    this.#appends.set(digest, append)
    this.#sizeBytes += bytes.length + OVERHEAD_BYTES
    for (const oldest of this.#appends.values()) {
      if (this.#sizeBytes <= INFLIGHT_BYTES_MAX) break
      this.#appends.delete(oldest.digest)
      this.#sizeBytes -= oldest.bytes.length + OVERHEAD_BYTES
    }
    for (const waiter of this.#waiters) waiter(append)
    return append
  }

  get(digest: string): ShelvedAppend | undefined {
    return this.#appends.get(digest)
  }

  /** Resolves when that append is put here. @throws the signal's reason */
  arrival(digest: string, signal: AbortSignal): Promise<ShelvedAppend> {
    const { promise, resolve } = Promise.withResolvers<ShelvedAppend>()
    const waiter = (append: ShelvedAppend): void => {
      if (append.digest === digest) resolve(append)
    }
    this.#waiters.add(waiter)
    return within(signal, promise).finally(() => this.#waiters.delete(waiter))
  }
}
