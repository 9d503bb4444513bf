/**
 * Loads the chunks into which the code of the single executable is split (`scripts/bundle.ts`). A
 * process compiles only the chunks that it imports, so a short command does not pay for the daemon,
 * nor the daemon for unused features.
 */
import { isBuiltin } from 'node:module'
import type { Script } from 'node:vm'
import type * as Program from './executable-program.ts'
import type * as Addon from './host/addon.ts'

/** A chunk's asset has the same name as its import path. Its code cache has this suffix. */
export const CACHE_SUFFIX = '.cache'

/** The chunks with a fixed name. */
interface EntryChunks {
  readonly './executable-program.js': typeof Program
  readonly './addon.js': typeof Addon
}

/** What a chunk evaluates to (`scripts/chunk-script.ts`). It returns the chunk's exports. */
type ChunkFactory = (require: (name: string) => unknown) => object

/** Returns a `require` function that evaluates each chunk once. */
export function chunkLoader(
  compile: (name: string) => Script,
): <Name extends keyof EntryChunks>(name: Name) => EntryChunks[Name] {
  const loaded = new Map<string, unknown>()
  function load(name: string): unknown {
    if (!loaded.has(name)) loaded.set(name, evaluate(name))
    return loaded.get(name)
  }
  function evaluate(name: string): unknown {
    if (name.startsWith('./')) return (compile(name).runInThisContext() as ChunkFactory)(load)
    if (isBuiltin(name)) return process.getBuiltinModule(name)
    throw new Error(`the executable does not contain the module ${name}`)
  }
  return (name) => load(name) as EntryChunks[typeof name]
}
