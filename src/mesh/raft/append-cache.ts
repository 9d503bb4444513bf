/** Caches recently sent or received appends by their digest (`site-relay.ts`). */
import { createHash } from 'node:crypto'
import { rejectOnAbort } from '../../base/deadline.ts'
import { INFLIGHT_BYTES_MAX } from '../../raft/runtime/options.ts'

/** A generous estimate of the memory overhead per cached append. */
const OVERHEAD_BYTES = 1_024

/** One append, without the fields that differ between receivers. */
interface CachedAppend {
  readonly digest: string
  readonly bytes: Uint8Array
  /** Members to which this node has sent the bytes. */
  readonly holders: Set<string>
}

/** Returns the SHA-256 digest in base64url. */
export function hashAppend(bytes: Uint8Array): string {
  return createHash('sha256').update(bytes).digest('base64url')
}

/** Holds up to Raft's in-flight limit for one member, and evicts the oldest appends beyond that. */
export class AppendCache {
  readonly #appends = new Map<string, CachedAppend>()
  readonly #waiters = new Set<(append: CachedAppend) => void>()
  #sizeBytes = 0

  /** Caches a copy of `bytes`, unless it is already cached. */
  put(bytes: Uint8Array): CachedAppend {
    const digest = hashAppend(bytes)
    const cached = this.#appends.get(digest)
    if (cached !== undefined) return cached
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

  get(digest: string): CachedAppend | undefined {
    return this.#appends.get(digest)
  }

  /**
   * Resolves when the append with this digest is cached.
   * @throws the signal's reason
   */
  waitFor(digest: string, signal: AbortSignal): Promise<CachedAppend> {
    const { promise, resolve } = Promise.withResolvers<CachedAppend>()
    const waiter = (append: CachedAppend): void => {
      if (append.digest === digest) resolve(append)
    }
    this.#waiters.add(waiter)
    return rejectOnAbort(signal, promise).finally(() => this.#waiters.delete(waiter))
  }
}
