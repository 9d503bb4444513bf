/**
 * Loads the chunks into which the code of the single executable is split (`scripts/bundle.ts`). A
 * process compiles only the chunks that it imports, so a short command does not pay for the daemon,
 * nor the daemon for unused features.
 */
import { isBuiltin } from 'node:module'
import type { Script } from 'node:vm'
import type * as Program from './executable-program.ts'
import type * as Addon from './host/addon.ts'

/** All chunks share one asset, because Node copies the list of assets whenever one is read. */
export const CODE_ASSET = 'chunks.bin'
export const INDEX_ASSET = 'chunks.json'

/** Maps a chunk's import path to the offsets of its source and its code cache in the asset. */
export type ChunkIndex = Record<string, readonly [start: number, cacheStart: number, end: number]>

/** The chunks with a fixed name. */
interface EntryChunks {
  readonly './executable-program.js': typeof Program
  readonly './addon.js': typeof Addon
}

/** What a chunk's script evaluates to (`scripts/chunk-script.ts`). */
interface Chunk {
  /** The modules that must be evaluated first, in order. */
  readonly imports: readonly string[]
  /** Returns the exports. */
  evaluate(require: (name: string) => unknown, load: (name: string) => Promise<unknown>): unknown
}

/** Returns a `require` function that evaluates each chunk once. */
export function chunkLoader(
  compile: (name: string) => Script,
): <Name extends keyof EntryChunks>(name: Name) => EntryChunks[Name] {
  const compiled = new Map<string, Chunk>()
  const evaluated = new Map<string, unknown>()

  function chunkNamed(name: string): Chunk {
    if (isBuiltin(name)) return { imports: [], evaluate: () => process.getBuiltinModule(name) }
    if (!name.startsWith('./')) throw new Error(`the executable does not contain ${name}`)
    const chunk = compiled.get(name) ?? (compile(name).runInThisContext() as Chunk)
    compiled.set(name, chunk)
    return chunk
  }

  function requireChunk(name: string): unknown {
    if (evaluated.has(name)) return evaluated.get(name)
    const chunk = chunkNamed(name)
    for (const other of chunk.imports) requireChunk(other)
    evaluated.set(name, chunk.evaluate(requireChunk, importChunk))
    compiled.delete(name)
    return evaluated.get(name)
  }

  /** Implements `import()`. The event loop runs between chunks, so other work can continue. */
  async function importChunk(name: string): Promise<unknown> {
    if (evaluated.has(name)) return evaluated.get(name)
    for (const other of chunkNamed(name).imports) {
      if (!evaluated.has(other)) await importChunk(other)
    }
    await new Promise((resolve) => setImmediate(resolve))
    return requireChunk(name)
  }

  return (name) => requireChunk(name) as EntryChunks[typeof name]
}
