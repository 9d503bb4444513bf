/**
 * Entry point of the single executable (`scripts/executable.ts`). It runs `skein` itself or the
 * host of a WebAssembly module. This file has no code cache, so it imports as little as possible.
 */
import { readFileSync } from 'node:fs'
import { getAsset, getRawAsset } from 'node:sea'
import { Script } from 'node:vm'
import { CODE_ASSET, INDEX_ASSET, chunkLoader, type ChunkIndex } from './executable-chunks.ts'
import type { Native } from './host/addon.ts'
import { WASM_HOST_COMMAND } from './runtime/wasm/host-command.ts'

/** The same limit as in `./skein`, which explains it. */
const MALLOC_ARENAS_MAX = 2

function runProgram(isDaemon: boolean): Promise<void> {
  const code = Buffer.from(getRawAsset(CODE_ASSET))
  const index = JSON.parse(getAsset(INDEX_ASSET, 'utf8')) as ChunkIndex
  let native: Native | undefined
  const load = chunkLoader((filename) => {
    const [start, cacheStart, end] = index[filename] ?? [0, 0, 0]
    // V8 keeps the source to compile functions on first use. The addon avoids a copy of it.
    const bytes = code.subarray(start, cacheStart)
    const source = native?.externalString(bytes) ?? bytes.toString('latin1')
    // V8 compiles the source if it rejects the cache.
    return new Script(source, { filename, cachedData: code.subarray(cacheStart, end) })
  })
  // Other commands are short-lived, so loading the addon would cost them more than it saves.
  const addon = isDaemon ? load('./addon.js').loadNative() : undefined
  if (addon?.type === 'loaded') native = addon.native
  if (process.env['MALLOC_ARENA_MAX'] === undefined) native?.limitArenas(MALLOC_ARENAS_MAX)
  return load('./executable-program.js').main()
}

const [, , command, path = ''] = process.argv
if (command === WASM_HOST_COMMAND) new Script(readFileSync(path, 'utf8')).runInThisContext()
else void runProgram(command === 'daemon')
