/**
 * Makes Buildah's layer cache notice every input of a step.
 *
 * Buildah 1.28 identifies a cached step mostly by its unexpanded text. It therefore reuses
 * `ENV V=$V` after the build argument has changed, and `RUN --mount` after the mounted files have.
 * To prevent that, such a step gets a reference to an unset variable that is named after a hash of
 * those inputs. The reference changes the text but expands to nothing.
 */
import { hash } from 'node:crypto'
import type { Step } from './stages.ts'

const KEY_DIGITS = 32
const KEY = /\$\{SKEIN_CACHE_KEY_[0-9a-f]{32}\}/g

/** The instructions whose variables the builder expands, and that the cache can get wrong. */
const EXPANDED = /^(?:ADD|COPY|ENV|EXPOSE|LABEL|STOPSIGNAL|USER|VOLUME|WORKDIR)$/

/** Appends a key for `inputs` to the last word of `text`, which may be a JSON array. */
export function withCacheKey(text: string, inputs: unknown): string {
  const key = `\${SKEIN_CACHE_KEY_${hash('sha256', JSON.stringify(inputs)).slice(0, KEY_DIGITS)}}`
  // A literal dollar sign must stay last, or it would combine with the key.
  const ending = /^\[\s*"/.test(text) ? /(?:\\*\$)?"\s*\]$|$/ : /(?:\\?\$)?$/
  return text.replace(ending, (end) => key + end)
}

/** Returns the text after a step's flags, with a key if variables or flags affect its result. */
export function keyedArguments({ instruction, args }: Step): string {
  const { keyword, flags, rest, hereDocuments } = instruction
  const usesVariables = [...flags, rest, ...hereDocuments].some((text) => text.includes('$'))
  if (!EXPANDED.test(keyword) || (!usesVariables && flags.length === 0)) return rest
  const ownFlags = flags.filter((flag) => !flag.startsWith('--from='))
  return withCacheKey(rest, [ownFlags, usesVariables ? [...args] : []])
}

/** Removes the keys from text that users see. */
export function withoutCacheKeys(text: string): string {
  return text.replaceAll(KEY, '')
}
