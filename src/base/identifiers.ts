/**
 * Identifiers in Docker's format, 25 base-36 digits, so that ID prefixes and columns work in every
 * client. See SwarmKit's `identity/randomid.go`.
 */
import { hash } from 'node:crypto'
import type { Random } from './random.ts'

/** Length of an object's identifier in base-36 digits. */
export const IDENTIFIER_DIGITS = 25

/** Number of hashed or random bytes in an identifier. 16 bytes fit in 25 digits. */
export const IDENTIFIER_BYTES = 16

/** Number of bytes that fit in a safe integer. Combining them first saves `bigint` operations. */
const WORD_BYTES = 6

/** Formats `bytes` as a base-36 number, left-padded with zeros to `digits`. */
export function base36(bytes: Uint8Array, digits: number): string {
  let value = 0n
  for (let start = 0; start < bytes.length; start += WORD_BYTES) {
    const end = Math.min(bytes.length, start + WORD_BYTES)
    let word = 0
    for (let position = start; position < end; position += 1) {
      word = word * 256 + (bytes[position] ?? 0)
    }
    value = (value << BigInt(8 * (end - start))) | BigInt(word)
  }
  return value.toString(36).padStart(digits, '0')
}

export function newIdentifier(random: Random): string {
  return base36(random.bytes(IDENTIFIER_BYTES), IDENTIFIER_DIGITS)
}

/** The character code of the digit that each byte value stands for. */
const DIGIT_CODES = Buffer.alloc(256, '0123456789abcdefghijklmnopqrstuvwxyz')

/**
 * Generates many identifiers, several times as fast as {@link newIdentifier}. Each digit comes from
 * one random byte, and none is more likely than 1 in 32, which gives at least 125 bits of entropy.
 */
export function newIdentifiers(random: Random, count: number): string[] {
  const digits = Buffer.from(random.bytes(count * IDENTIFIER_DIGITS))
  replaceWithDigits(digits)
  const text = digits.toString('latin1')
  const identifiers: string[] = []
  for (let start = 0; start < text.length; start += IDENTIFIER_DIGITS) {
    identifiers.push(text.slice(start, start + IDENTIFIER_DIGITS))
  }
  return identifiers
}

/** V8 optimises this loop while it runs, and would have to do so again if any code followed it. */
function replaceWithDigits(bytes: Uint8Array): void {
  const { length } = bytes
  for (let position = 0; position < length; position += 1) {
    bytes[position] = DIGIT_CODES[bytes[position] ?? 0] ?? 0
  }
}

/**
 * Derives an identifier from `text`, so that every node computes the same one. `kind` separates
 * different types of object that are derived from the same text.
 */
export function identifierFrom(kind: string, text: string): string {
  const digest = hash('sha256', `skein ${kind}\0${text}`, 'buffer')
  return base36(digest.subarray(0, IDENTIFIER_BYTES), IDENTIFIER_DIGITS)
}

export function sha256Hex(text: string): string {
  return hash('sha256', text)
}
