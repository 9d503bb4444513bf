/**
 * Entry point of the single executable (`scripts/executable.ts`). It runs `skein` itself or the
 * host of a WebAssembly module. This file has no code cache, so it imports as little as possible.
 */
import { readFileSync } from 'node:fs'
import { getRawAsset } from 'node:sea'
import { Script } from 'node:vm'
import { CODE_ASSET, INDEX_ASSET, chunkLoader, findChunk } from './executable-chunks.ts'
import type { Native } from './host/addon.ts'
import { WASM_HOST_COMMAND } from './runtime/wasm/host-command.ts'

/** The same limit as in `./skein`, which explains it. */
const MALLOC_ARENAS_MAX = 2

function runProgram(isDaemon: boolean): Promise<void> {
  const code = Buffer.from(getRawAsset(CODE_ASSET))
  const index = Buffer.from(getRawAsset(INDEX_ASSET)).toString('latin1')
  let native: Native | undefined
  function compile(filename: string): Script {
    const [start, cacheStart, end] = findChunk(index, filename)
    // V8 keeps the source to compile functions on first use. The addon avoids a copy of it.
    const bytes = code.subarray(start, cacheStart)
    const source = native?.externalString(bytes) ?? bytes.toString('latin1')
    // V8 compiles the source if it rejects the cache.
    return new Script(source, { filename, cachedData: code.subarray(cacheStart, end) })
  }
  const load = chunkLoader(compile, { yields: isDaemon })
  // Other commands are short-lived, so loading the addon would cost them more than it saves.
  const addon = isDaemon ? load('./addon.js').loadNative() : undefined
  if (addon?.type === 'loaded') native = addon.native
  if (process.env['MALLOC_ARENA_MAX'] === undefined) native?.limitArenas(MALLOC_ARENAS_MAX)
  return load('./executable-program.js').main(process.argv.slice(2))
}

const [, , command, path = ''] = process.argv
if (command === WASM_HOST_COMMAND) new Script(readFileSync(path, 'utf8')).runInThisContext()
else void runProgram(command === 'daemon')
