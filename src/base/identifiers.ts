/**
 * Identifiers in Docker's format, 25 base-36 digits, so that ID prefixes and columns work in every
 * client. See SwarmKit's `identity/randomid.go`.
 */
import { createHash } from 'node:crypto'
import type { Random } from './random.ts'

/** Length of an object's identifier in base-36 digits. */
export const IDENTIFIER_DIGITS = 25

/** Number of random (or hashed) bytes in an identifier. 16 bytes fit in 25 digits. */
export const IDENTIFIER_BYTES = 16

/** The conversion works on groups of four digits, so that all its arithmetic fits in 31 bits. */
const GROUP_DIGITS = 4
const GROUP_BASE = 36 ** GROUP_DIGITS

const ALPHABET = '0123456789abcdefghijklmnopqrstuvwxyz'

/**
 * Formats `bytes` as a base-36 number, left-padded with zeros to `digits`. Every new task needs an
 * identifier, and this is several times faster than going through a `bigint`.
 */
export function base36(bytes: Uint8Array, digits: number): string {
  // Both lists start with the least significant element.
  const groups: number[] = []
  for (const byte of bytes) {
    let carry = byte
    for (let position = 0; position < groups.length; position += 1) {
      const value = (groups[position] ?? 0) * 256 + carry
      carry = (value / GROUP_BASE) | 0
      groups[position] = value - carry * GROUP_BASE
    }
    if (carry > 0) groups.push(carry)
  }
  const codes: number[] = []
  for (let group of groups) {
    const isLast = codes.length === (groups.length - 1) * GROUP_DIGITS
    for (let count = 0; isLast ? group > 0 : count < GROUP_DIGITS; count += 1) {
      codes.push(ALPHABET.charCodeAt(group % 36))
      group = (group / 36) | 0
    }
  }
  while (codes.length < digits) codes.push(ALPHABET.charCodeAt(0))
  return String.fromCharCode(...codes.toReversed())
}

export function newIdentifier(random: Random): string {
  return base36(random.bytes(IDENTIFIER_BYTES), IDENTIFIER_DIGITS)
}

/**
 * Derives an identifier from `text`, so that every node computes the same one. `kind` separates
 * different types of object that are derived from the same text.
 */
export function identifierFrom(kind: string, text: string): string {
  const hash = createHash('sha256').update(`skein ${kind}\0`).update(text).digest()
  return base36(hash.subarray(0, IDENTIFIER_BYTES), IDENTIFIER_DIGITS)
}
