/**
 * The key in the link that `skein ui` prints. Only the newest key is valid. Presenting it replaces
 * it, even if it has expired, so the last link in the terminal is always the one to open.
 */
import { hashCredential, newCredential } from '../credentials.ts'
import type { Clock } from '../../../base/clock.ts'
import { SwarmError } from '../../../base/errors.ts'
import type { Random } from '../../../base/random.ts'

export const KEY_LIFETIME_MS = 10 * 60_000

/** Why a key was issued: it is the first, or its predecessor was used or had expired. */
export type KeyReason = 'first' | 'used' | 'expired'

interface KeyComponents {
  readonly clock: Clock
  readonly random: Random
  readonly onKey: (key: string, reason: KeyReason) => void
}

export class OneTimeKeys {
  readonly #components: KeyComponents
  #current: { readonly hash: string; readonly expiresMs: number } | undefined

  constructor(components: KeyComponents) {
    this.#components = components
  }

  issue(reason: KeyReason): void {
    const { clock, random, onKey } = this.#components
    const key = newCredential(random)
    this.#current = { hash: hashCredential(key), expiresMs: clock.monotonicMs() + KEY_LIFETIME_MS }
    onKey(key, reason)
  }

  /** @throws UNAUTHENTICATED */
  redeem(key: string): void {
    const advice = 'open the last link that "skein ui" has printed'
    if (hashCredential(key) !== this.#current?.hash) {
      throw new SwarmError('UNAUTHENTICATED', `this link is invalid or was already used; ${advice}`)
    }
    const isExpired = this.#components.clock.monotonicMs() >= this.#current.expiresMs
    this.issue(isExpired ? 'expired' : 'used')
    if (isExpired) throw new SwarmError('UNAUTHENTICATED', `this link has expired; ${advice}`)
  }
}
