/**
 * Injects a deliberate bug by patching the production source as it is loaded. The loader affects
 * only this thread, and must be installed before the patched modules are imported. Production code
 * needs no hooks.
 */
import { registerHooks } from 'node:module'
import { AssertionError } from '../../../base/assert.ts'
import { countRenamedIdentifiers, findMatches, renameIdentifiers } from './code-location.ts'
import type { Mutant, Patch } from './mutant.ts'

const ROOT = new URL('../../../', import.meta.url)

/** Applies a mutant's patches to the `src/raft` modules that are loaded after this call. */
export function installMutant({ patches }: Mutant): void {
  const byUrl = new Map<string, Patch[]>()
  for (const patch of patches) {
    const url = new URL(patch.file, ROOT).href
    byUrl.set(url, [...(byUrl.get(url) ?? []), patch])
  }
  registerHooks({
    load(url, context, nextLoad) {
      const loaded = nextLoad(url, context)
      const filePatches = byUrl.get(url)
      if (filePatches === undefined || loaded.source === undefined) {
        return loaded
      }
      const text =
        typeof loaded.source === 'string' ? loaded.source : new TextDecoder().decode(loaded.source)
      return { ...loaded, source: filePatches.reduce(applyPatch, text) }
    },
  })
}

/**
 * Applies one patch to `source`. @throws AssertionError unless `find` has exactly one best match
 */
export function applyPatch(source: string, { file, find, replace, code }: Patch): string {
  const [match, runnerUp] = findMatches(find, source)
  const isClose =
    match !== undefined && countRenamedIdentifiers(match) <= Math.max(1, match.names.size / 2)
  if (
    !isClose ||
    (runnerUp !== undefined && countRenamedIdentifiers(runnerUp) <= countRenamedIdentifiers(match))
  ) {
    throw new AssertionError(`${file} does not have exactly one match for: ${find}`)
  }
  const replacement = renameIdentifiers(replace, (name) =>
    name === 'CODE' ? `(${String(code)})` : (match.names.get(name) ?? name),
  )
  return source.slice(0, match.start) + replacement + source.slice(match.end)
}
