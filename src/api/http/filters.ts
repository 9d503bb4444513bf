/**
 * Docker's `filters` query parameter in both encodings: `{"role":{"manager":true}}` and the older
 * `{"role":["manager"]}`. Values of one key are alternatives; keys are conditions that all must
 * hold. Source: Docker Engine API, `filters`; `npm run compare`: 230, 613, 614.
 */
import { z } from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { readAsGo } from './go-json.ts'

/** Most characters of the parameter; more is INVALID_ARGUMENT. */
const FILTERS_CHARACTERS_MAX = 64 * 1024

/** The parsed parameter: values by key. */
export class Filters {
  readonly #values: ReadonlyMap<string, readonly string[]>

  constructor(values: ReadonlyMap<string, readonly string[]>) {
    this.#values = values
  }

  /**
   * @throws INVALID_ARGUMENT for malformed JSON and for a key outside `accepted`, in Docker's words
   */
  static parse(query: URLSearchParams, accepted: readonly string[]): Filters {
    const text = query.get('filters') ?? ''
    const values = text === '' ? new Map<string, string[]>() : parseText(text)
    for (const key of values.keys()) {
      if (!accepted.includes(key)) {
        throw new SwarmError('INVALID_ARGUMENT', `Invalid filter '${key}'`)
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

  /** Whether any value satisfies `test`; true without such a filter. */
  some(key: string, test: (value: string) => boolean): boolean {
    const values = this.values(key)
    return values.length === 0 || values.some(test)
  }

  /** Whether any of `actual` begins with one of the values (Docker's id and name filters). */
  prefix(key: string, ...actual: readonly string[]): boolean {
    return this.some(key, (value) => actual.some((text) => text.startsWith(value)))
  }

  /** Whether `labels` has all of the wanted `key` or `key=value`. */
  labels(key: string, labels: Readonly<Record<string, string>> | undefined): boolean {
    return this.values(key).every((wanted) => {
      const separator = wanted.indexOf('=')
      if (separator < 0) return labels?.[wanted] !== undefined
      return labels?.[wanted.slice(0, separator)] === wanted.slice(separator + 1)
    })
  }

  /** @throws INVALID_ARGUMENT when a value of `key` is none of `accepted` */
  requireOneOf(key: string, accepted: readonly string[]): void {
    for (const value of this.values(key)) {
      if (accepted.includes(value)) continue
      throw new SwarmError('INVALID_ARGUMENT', `Invalid filter '${key}=${value}'`)
    }
  }
}

/** The two forms, as Go's clients and servers have them: whole maps, so that their keys stay. */
const setsByKey = z.record(z.string(), z.record(z.string(), z.boolean()))
const listsByKey = z.record(z.string(), z.array(z.string()))

function parseText(text: string): Map<string, string[]> {
  if (text.length > FILTERS_CHARACTERS_MAX) {
    throw new SwarmError(
      'INVALID_ARGUMENT',
      `filters: must be ${FILTERS_CHARACTERS_MAX} characters or fewer`,
    )
  }
  const parsed = parseJson(text)
  const sets = setsByKey.safeParse(readAsGo(setsByKey, parsed))
  if (sets.success) {
    return new Map(Object.entries(sets.data).map(([key, values]) => [key, Object.keys(values)]))
  }
  const lists = listsByKey.safeParse(readAsGo(listsByKey, parsed))
  if (lists.success) return new Map(Object.entries(lists.data))
  throw invalidFilters()
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text) as unknown
  } catch (cause) {
    throw invalidFilters(cause)
  }
}

function invalidFilters(cause?: unknown): SwarmError {
  return new SwarmError(
    'INVALID_ARGUMENT',
    'filters: must be a JSON object that maps keys to values',
    cause === undefined ? {} : { cause },
  )
}
