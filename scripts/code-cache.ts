/**
 * Packs the chunks of the single executable together with V8's code cache for each, which saves
 * parsing them at every start. V8 caches only the functions that it has compiled, so this script
 * first loads the daemon's modules and runs a client command. Other functions are compiled on first
 * use, and take little heap until then.
 *
 * A start-up snapshot would not help: even an empty one starts 5 ms later than Node's own, and
 * takes 4 MiB more memory.
 *
 * V8 accepts a cache only from the same binary with the same flags, so `executable.ts` runs this
 * script in a separate process: `node FLAGS code-cache.ts FILE`. FILE has a `CacheJob` in JSON.
 */
import { once } from 'node:events'
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Script } from 'node:vm'
import {
  CODE_ASSET,
  INDEX_ASSET,
  chunkLoader,
  type ChunkOffsets,
} from '../src/executable-chunks.ts'

/** Both fields map names to files. This script writes the assets with the code and its index. */
export interface CacheJob {
  readonly chunks: Readonly<Record<string, string>>
  readonly assets: Readonly<Record<string, string>>
}

const { chunks, assets } = JSON.parse(readFileSync(process.argv[2] ?? '', 'utf8')) as CacheJob
const readAsset = (name: string): Buffer => readFileSync(assets[name] ?? name)
const readChunk = (name: string): Buffer => readFileSync(chunks[name] ?? name)

// The chunks expect to run inside the executable, and load their addons from the assets.
Object.assign(process.getBuiltinModule('node:sea'), {
  isSea: () => true,
  getAsset: (name: string) => readAsset(name).toString(),
  getRawAsset: readAsset,
})

const scripts = new Map<string, Script>()
function compile(name: string): Script {
  const script = scripts.get(name) ?? new Script(readChunk(name).toString('latin1'))
  scripts.set(name, script)
  return script
}

/** Runs `service ls` against a stand-in, which compiles the functions that most commands call. */
async function runTypicalCommand(main: (args: string[]) => Promise<void>): Promise<void> {
  const services = ['api', 'web'].map((Name) => ({
    ID: Name,
    Spec: { Name, TaskTemplate: { ContainerSpec: { Image: Name } } },
    Endpoint: {},
  }))
  using directory = mkdtempDisposableSync(join(tmpdir(), 'skein-'))
  const socketPath = join(directory.path, 'api.sock')
  await using server = createServer((_request, response) => response.end(JSON.stringify(services)))
  await once(server.listen(socketPath), 'listening')
  await main(['--host', socketPath, 'service', 'ls'])
}

const program = chunkLoader(compile)('./executable-program.js')
await program.preload()
await runTypicalCommand(program.main)

const parts: Buffer[] = []
const index: Record<string, ChunkOffsets> = {}
let end = 0
// The daemon's chunks come first, so that a cold start reads them from the disk in one run.
for (const name of new Set([...scripts.keys(), ...Object.keys(chunks)])) {
  const [source, cache] = [readChunk(name), compile(name).createCachedData()]
  parts.push(source, cache)
  index[name] = [end, (end += source.length), (end += cache.length)]
}
writeFileSync(assets[CODE_ASSET] ?? '', Buffer.concat(parts))
writeFileSync(assets[INDEX_ASSET] ?? '', JSON.stringify(index))
