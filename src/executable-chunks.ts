/**
 * Loads the chunks into which the code of the single executable is split (`scripts/bundle.ts`). A
 * process compiles only the chunks that it imports, so a short command does not pay for the daemon,
 * nor the daemon for unused features.
 */
import type { Script } from 'node:vm'
import type * as Program from './executable-program.ts'
import type * as Addon from './host/addon.ts'

/** All chunks share one asset, because Node copies the list of assets whenever one is read. */
export const CODE_ASSET = 'chunks.bin'
export const INDEX_ASSET = 'chunks.json'

/** The offsets of a chunk's source and its code cache in the asset. */
export type ChunkOffsets = readonly [start: number, cacheStart: number, end: number]

/** Looks up an import path in the index, a JSON object that would take longer to parse whole. */
export function findChunk(index: string, name: string): ChunkOffsets {
  const key = `"${name}":`
  const start = index.indexOf(key)
  if (start < 0) throw new Error(`the executable does not contain ${name}`)
  return JSON.parse(index.slice(start + key.length, index.indexOf(']', start) + 1)) as ChunkOffsets
}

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

/**
 * Returns a `require` function that evaluates each chunk once. With `yields`, `import()` lets the
 * event loop run between chunks, so that other work can continue.
 */
export function chunkLoader(
  compile: (name: string) => Script,
  { yields = true } = {},
): <Name extends keyof EntryChunks>(name: Name) => EntryChunks[Name] {
  const compiled = new Map<string, Chunk>()
  const evaluated = new Map<string, unknown>()

  function chunkNamed(name: string): Chunk {
    if (!name.startsWith('./')) return { imports: [], evaluate: () => builtinModule(name) }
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

  /** Implements `import()`. */
  async function importChunk(name: string): Promise<unknown> {
    if (!yields || evaluated.has(name)) return requireChunk(name)
    for (const other of chunkNamed(name).imports) {
      if (!evaluated.has(other)) await importChunk(other)
    }
    await new Promise((resolve) => setImmediate(resolve))
    return requireChunk(name)
  }

  return (name) => requireChunk(name) as EntryChunks[typeof name]
}

function builtinModule(name: string): object {
  const module = process.getBuiltinModule(name)
  if (module === undefined) throw new Error(`the executable does not contain ${name}`)
  return module
}
