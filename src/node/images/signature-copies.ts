/**
 * Fetches a trusted cosign signature for each image copy on this node, if the policy lists cosign
 * keys. The node can then run the image while it is cut off, and can serve the signature to nodes
 * that cannot reach the registry.
 */
import { hash } from 'node:crypto'
import { backoffMs } from '../../base/backoff.ts'
import { BoundedMap } from '../../base/bounded-map.ts'
import type { Images, LookupOptions } from '../../image/interfaces.ts'
import type { CosignKey } from '../../store/tables/policy.ts'
import { verifyCosignImage } from '../../trust/cosign/verify-image.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Many images will never have a cosign signature, so searches for one become rare. */
const BACKOFF = { minMs: 60_000, maxMs: 60 * 60_000 }
/** The number of unsigned images to remember. Forgetting one only causes an extra search. */
const UNSIGNED_MAX = 1_024

interface Components extends ClockAndLog {
  readonly images: Pick<Images, 'find' | 'signatures'>
}

interface FailedSearches {
  readonly count: number
  readonly nextSearchMs: number
}

export class SignatureCopies {
  readonly #components: Components
  /** By digest and keys. */
  readonly #unsigned = new BoundedMap<string, FailedSearches>(UNSIGNED_MAX)

  constructor(components: Components) {
    this.#components = components
  }

  /** Makes no request if this node already has a trusted signature. */
  async fetch(
    reference: string,
    keys: readonly CosignKey[],
    options: LookupOptions,
  ): Promise<void> {
    const { images, clock, log } = this.#components
    const digest = (await images.find(reference))?.digest
    if (digest === undefined) return
    const id = hash('sha256', JSON.stringify([digest, keys]))
    const { count = 0, nextSearchMs = 0 } = this.#unsigned.get(id) ?? {}
    if (clock.monotonicMs() < nextSearchMs) return
    const verdict = await verifyCosignImage(images, { reference, digest }, keys, options)
    if (verdict.kind === 'signed') {
      this.#unsigned.delete(id)
      return
    }
    log.debug({ image: reference, reason: verdict.reason }, 'image copy has no trusted signature')
    const waitMs = backoffMs(count, BACKOFF)
    this.#unsigned.set(id, { count: count + 1, nextSearchMs: clock.monotonicMs() + waitMs })
  }
}
