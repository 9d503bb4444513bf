/**
 * Entry point of the single executable (`scripts/executable.ts`). It runs `skein` itself or the
 * host of a WebAssembly module. This file has no code cache, so it imports as little as possible.
 */
import { readFileSync } from 'node:fs'
import { getRawAsset } from 'node:sea'
import { Script } from 'node:vm'
import { CACHE_SUFFIX, chunkLoader } from './executable-chunks.ts'
import type { Native } from './host/addon.ts'
import { WASM_HOST_COMMAND } from './runtime/wasm/host-command.ts'

/** The same limit as in `./skein`, which explains it. */
const MALLOC_ARENAS_MAX = 2

function runProgram(isDaemon: boolean): Promise<void> {
  let native: Native | undefined
  const load = chunkLoader((name) => compile(name, native))
  // Other commands are short-lived, so loading the addon would cost them more than it saves.
  const addon = isDaemon ? load('./addon.js').loadNative() : undefined
  if (addon?.type === 'loaded') native = addon.native
  if (process.env['MALLOC_ARENA_MAX'] === undefined) native?.limitArenas(MALLOC_ARENAS_MAX)
  return load('./executable-program.js').main()
}

/** V8 compiles the chunk from its source if it rejects the cache. */
function compile(name: string, native: Native | undefined): Script {
  // V8 keeps the source to compile functions on first use. The addon avoids a copy of it.
  const asset = getRawAsset(name)
  const source = native?.externalString(asset) ?? Buffer.from(asset).toString('latin1')
  const cachedData = new Uint8Array(getRawAsset(name + CACHE_SUFFIX))
  return new Script(source, { filename: name, cachedData })
}

const [, , command, path = ''] = process.argv
if (command === WASM_HOST_COMMAND) new Script(readFileSync(path, 'utf8')).runInThisContext()
else void runProgram(command === 'daemon')
