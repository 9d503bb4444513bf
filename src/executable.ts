/**
 * Entry point of the single executable (`scripts/executable.ts`). It runs `skein` itself, the child
 * process that unpacks an image layer, or the host of a WebAssembly module. The last two do not
 * load the main bundle, which would use more memory than their work does.
 */
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { getAssetKeys, getRawAsset } from 'node:sea'
import { Script } from 'node:vm'
import type * as Program from './executable-program.ts'
import { loadNative } from './host/addon.ts'
import { UNPACK_COMMAND } from './image/unpack/protocol.ts'
import { WASM_HOST_COMMAND } from './runtime/wasm/host-command.ts'

/** What the bundle evaluates to (`scripts/bundle.ts`). */
export type ProgramFactory = (require: NodeJS.Require, module: object) => typeof Program

/** The same limit as in `./skein`, which explains it. */
const MALLOC_ARENAS_MAX = 2

function runProgram(isDaemon: boolean): Promise<void> {
  // Other commands are short-lived, so loading the addon would cost them more than it saves.
  const load = isDaemon ? loadNative() : undefined
  const native = load?.type === 'loaded' ? load.native : undefined
  if (process.env['MALLOC_ARENA_MAX'] === undefined) native?.limitArenas(MALLOC_ARENAS_MAX)
  // V8 keeps the source to compile functions on first use. The addon avoids a 4 MB copy of it.
  const asset = getRawAsset('program.js')
  const source = native?.externalString(asset) ?? Buffer.from(asset).toString('latin1')
  const hasCache = getAssetKeys().includes('program.cache')
  const script = new Script(source, {
    filename: 'skein.js',
    ...(hasCache && { cachedData: Buffer.from(getRawAsset('program.cache')) }),
  })
  return (script.runInThisContext() as ProgramFactory)(createRequire('file:///'), {}).main()
}

const [, , command, path = ''] = process.argv
if (command === UNPACK_COMMAND) void import('./image/unpack/child.ts')
else if (command === WASM_HOST_COMMAND) new Script(readFileSync(path, 'utf8')).runInThisContext()
else void runProgram(command === 'daemon')
