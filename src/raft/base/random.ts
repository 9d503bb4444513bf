/**
 * Injectable randomness, so that a seed reproduces a run. Only the composition root should refer to
 * `systemRandom`; simulations and tests use `seededRandom`.
 */
import { randomFillSync, randomInt } from 'node:crypto'

/** A source of random numbers. */
export interface Random {
  /** Returns an integer in [0, bound). `bound` must not exceed 2^32. */
  integer(bound: number): number
  /** Returns `length` random bytes. */
  bytes(length: number): Uint8Array
}

/** Random bytes are fetched in batches, because each call costs as much as a dozen identifiers. */
const POOL_BYTES = 4_096

/** Returns a source of secure random bytes that keeps no copy of the bytes it has returned. */
function pooledBytes(): Random['bytes'] {
  const pool = new Uint8Array(POOL_BYTES)
  let position = POOL_BYTES
  return (length) => {
    const bytes = new Uint8Array(length)
    if (length > POOL_BYTES) return randomFillSync(bytes)
    if (position + length > POOL_BYTES) {
      randomFillSync(pool)
      position = 0
    }
    for (let offset = 0; offset < length; offset += 1, position += 1) {
      bytes[offset] = pool[position] ?? 0
      pool[position] = 0
    }
    return bytes
  }
}

/** The operating system's generator, suitable for keys, secrets and identifiers. */
export const systemRandom: Random = {
  integer: (bound) => randomInt(bound),
  bytes: pooledBytes(),
}

/**
 * A deterministic generator (xoshiro128**, seeded through splitmix32; Blackman and Vigna,
 * prng.di.unimi.it). Not for secrets.
 */
export function seededRandom(seed: number): Random {
  let state = seed >>> 0
  const mix = (): number => {
    state = (state + 0x9e3779b9) >>> 0
    let z = state
    z = Math.imul(z ^ (z >>> 16), 0x85ebca6b)
    z = Math.imul(z ^ (z >>> 13), 0xc2b2ae35)
    return (z ^ (z >>> 16)) >>> 0
  }
  let a = mix()
  let b = mix()
  let c = mix()
  let d = mix()
  const next = (): number => {
    const result = Math.imul(rotate(Math.imul(b, 5), 7), 9) >>> 0
    const shifted = b << 9
    c ^= a
    d ^= b
    b ^= c
    a ^= d
    c ^= shifted
    d = rotate(d, 11)
    return result
  }
  return {
    integer: (bound) => Math.floor((next() / 2 ** 32) * bound),
    bytes: (length) => {
      const bytes = new Uint8Array(length)
      for (let offset = 0; offset < length; offset += 1) bytes[offset] = next() & 0xff
      return bytes
    },
  }
}

/** Rotates the 32-bit value `x` left by `bits`. */
function rotate(x: number, bits: number): number {
  return (x << bits) | (x >>> (32 - bits))
}
