/**
 * Makes Buildah's layer cache notice every input of a step.
 *
 * Buildah 1.28 identifies a cached step mostly by its text. It therefore reuses `COPY` after its
 * flags have changed, and `RUN --mount` after the mounted files have. To prevent that, the text of
 * such a step includes a hash of those inputs.
 */
import { hash } from 'node:crypto'

const KEY_DIGITS = 32
const KEY = /\$\{SKEIN_CACHE_KEY_([0-9a-f]{32})\}/g

export function cacheKey(inputs: unknown): string {
  return hash('sha256', JSON.stringify(inputs)).slice(0, KEY_DIGITS)
}

/** Appends a reference to an unset variable, which changes the text but expands to nothing. */
export function withCacheKey(word: string, key: string): string {
  return `${word}\${SKEIN_CACHE_KEY_${key}}`
}

export function cacheKeyIn(text: string): string | undefined {
  return [...text.matchAll(KEY)].at(-1)?.[1]
}

/** Removes the keys from text that users see. */
export function withoutCacheKeys(text: string): string {
  return text.replaceAll(KEY, '')
}
