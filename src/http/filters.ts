/**
 * Parses Docker's `filters` query parameter in both encodings: `{"role":{"manager":true}}` and the
 * older `{"role":["manager"]}`. The values of one key are alternatives, and every key must match.
 * Source: Docker Engine API, `filters`; recordings 230, 613 and 614 of `npm run compare`.
 */
import * as z from 'zod'
import { invalidArgument, SwarmError } from '../base/errors.ts'
import { readAsGo } from './go-json.ts'
import { RESERVED_KEY_RULE, findReservedKey } from '../base/reserved-key.ts'

/** @limit access Filters of an API request. */
const FILTERS_CHARACTERS_MAX = 64 * 1024

/** The parsed parameter: values by key. */
export class Filters {
  readonly #values: ReadonlyMap<string, readonly string[]>

  constructor(values: ReadonlyMap<string, readonly string[]>) {
    this.#values = values
  }

  /** @throws INVALID_ARGUMENT for malformed JSON or, with Docker's message, for an unknown key */
  static parse(query: URLSearchParams, accepted: readonly string[]): Filters {
    const text = query.get('filters') ?? ''
    const values = text === '' ? new Map<string, string[]>() : parseText(text)
    for (const key of values.keys()) {
      if (!accepted.includes(key)) {
        throw invalidArgument(`Invalid filter '${key}'`)
      }
    }
    return new Filters(values)
  }

  has(key: string): boolean {
    return this.values(key).length > 0
  }

  values(key: string): readonly string[] {
    return this.#values.get(key) ?? []
  }

  /** Reports whether any value satisfies `test`. Returns true if the filter is not set. */
  some(key: string, test: (value: string) => boolean): boolean {
    const values = this.values(key)
    return values.length === 0 || values.some(test)
  }

  /** Reports whether any of `actual` starts with a filter value (Docker's ID and name filters). */
  prefix(key: string, ...actual: readonly string[]): boolean {
    return this.some(key, (value) => actual.some((text) => text.startsWith(value)))
  }

  /** Reports whether `labels` matches every `key` or `key=value` of the filter. */
  labels(key: string, labels: Readonly<Record<string, string>> | undefined): boolean {
    return this.values(key).every((filter) => {
      const separator = filter.indexOf('=')
      if (separator < 0) return typeof labels?.[filter] === 'string'
      return labels?.[filter.slice(0, separator)] === filter.slice(separator + 1)
    })
  }

  /** @throws INVALID_ARGUMENT if a value of `key` is not in `accepted` */
  requireOneOf(key: string, accepted: readonly string[]): void {
    for (const value of this.values(key)) {
      if (accepted.includes(value)) continue
      throw invalidArgument(`Invalid filter '${key}=${value}'`)
    }
  }
}

/**
 * Schemas for the two encodings. As in Go, they are maps rather than structs, so the keys keep
 * their case.
 */
const setsByKey = z.record(z.string(), z.record(z.string(), z.boolean()))
const listsByKey = z.record(z.string(), z.array(z.string()))

function parseText(text: string): Map<string, string[]> {
  if (text.length > FILTERS_CHARACTERS_MAX) {
    throw invalidArgument(`filters: must be ${FILTERS_CHARACTERS_MAX} characters or fewer`)
  }
  const parsed = parseJson(text)
  if (findReservedKey(parsed) !== undefined) {
    throw invalidArgument(`filters: ${RESERVED_KEY_RULE}`)
  }
  const sets = setsByKey.safeParse(readAsGo(setsByKey, parsed))
  if (sets.success) {
    return new Map(Object.entries(sets.data).map(([key, values]) => [key, Object.keys(values)]))
  }
  const lists = listsByKey.safeParse(readAsGo(listsByKey, parsed))
  if (lists.success) return new Map(Object.entries(lists.data))
  throw invalidFiltersError()
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text) as unknown
  } catch (cause) {
    throw invalidFiltersError(cause)
  }
}

function invalidFiltersError(cause?: unknown): SwarmError {
  return new SwarmError(
    'INVALID_ARGUMENT',
    'filters: must be a JSON object that maps keys to values',
    cause === undefined ? {} : { cause },
  )
}
