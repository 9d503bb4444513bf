/**
 * Reads the values of a policy document. Every reader is strict, because a typo in a security
 * policy must not allow something silently. They throw a `PathError` that names the value.
 */
import { findClosest } from '../../../base/suggestions.ts'
import { truncate } from '../../../base/wording.ts'
import { PathError, type Path } from '../../../formats/value-path.ts'
import { isRecord } from '../../../store/plain-value.ts'

/** @limit access Network rules, or entries in any other list of the policy. */
const LIST_ENTRIES_MAX = 256

export type Reader<T> = (value: unknown, path: Path) => T

/** A mapping whose keys have been checked. */
interface Mapping<K extends string> {
  optional<T>(key: K, read: Reader<T>): T | undefined
  required<T>(key: K, read: Reader<T>): T
}

export function readMapping<K extends string>(
  value: unknown,
  path: Path,
  keys: readonly K[],
): Mapping<K> {
  if (!isRecord(value)) throw wrongType(value, path, `a mapping with ${alternatives(keys)}`)
  const known: readonly string[] = keys
  const unknown = Object.keys(value).find((key) => !known.includes(key))
  if (unknown !== undefined) {
    throw new PathError([...path, truncate(unknown, 60)], `unknown key; ${advice(unknown, keys)}`)
  }
  return {
    optional: (key, read) => (key in value ? read(value[key], [...path, key]) : undefined),
    required(key, read) {
      if (key in value) return read(value[key], [...path, key])
      throw new PathError(path, `"${key}" is missing`)
    },
  }
}

/** Reads a list whose entries must differ in `identify`. */
export function listOf<T>(read: Reader<T>, identify: (entry: T) => string): Reader<readonly T[]> {
  return (value, path) => {
    if (!Array.isArray(value)) throw wrongType(value, path, 'a list, such as [a, b] or []')
    if (value.length > LIST_ENTRIES_MAX) {
      throw new PathError(path, `has more than ${LIST_ENTRIES_MAX} entries`)
    }
    const seen = new Set<string>()
    return value.map((item, index) => {
      const entry = read(item, [...path, index])
      const identity = identify(entry)
      if (seen.has(identity)) throw new PathError([...path, index], `${identity} is listed twice`)
      seen.add(identity)
      return entry
    })
  }
}

/** Reads a list whose order does not matter, and sorts it so that reordering changes nothing. */
export function setOf<T>(
  read: Reader<T>,
  identify: (entry: T) => string = String,
): Reader<readonly T[]> {
  const readList = listOf(read, identify)
  return (value, path) =>
    readList(value, path).toSorted((a, b) => (identify(a) < identify(b) ? -1 : 1))
}

export function readText(value: unknown, path: Path): string {
  if (typeof value !== 'string') throw wrongType(value, path, 'a string')
  if (value.trim() === '') throw new PathError(path, 'is empty')
  return value.trim()
}

/** Reads one of `words`, in any case. */
export function oneOf<W extends string>(words: readonly W[]): Reader<W> {
  return (value, path) => {
    if (typeof value !== 'string') throw wrongType(value, path, alternatives(words))
    const word = words.find((candidate) => candidate === value.trim().toLowerCase())
    if (word !== undefined) return word
    throw invalidValue(value, path, `is not valid; ${advice(value, words)}`)
  }
}

/** Also accepts the words that YAML 1.1 has for booleans. */
export function readBoolean(value: unknown, path: Path): boolean {
  if (typeof value === 'boolean') return value
  if (typeof value === 'string' && /^(?:true|yes|on)$/i.test(value)) return true
  if (typeof value === 'string' && /^(?:false|no|off)$/i.test(value)) return false
  throw wrongType(value, path, 'true or false')
}

export function invalidValue(text: string, path: Path, problem: string): PathError {
  return new PathError(path, `${JSON.stringify(truncate(text, 80))} ${problem}`)
}

function wrongType(value: unknown, path: Path, expected: string): PathError {
  const problem = value === null ? 'has no value; expected' : 'must be'
  return new PathError(path, `${problem} ${expected}`)
}

function advice(word: string, validWords: readonly string[]): string {
  const closest = findClosest(truncate(word, 60), validWords)
  return closest === undefined
    ? `expected ${alternatives(validWords)}`
    : `did you mean "${closest}"?`
}

function alternatives(words: readonly string[]): string {
  return `${words.slice(0, -1).join(', ')} or ${words.at(-1)}`
}
