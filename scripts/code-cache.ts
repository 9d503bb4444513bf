/**
 * Writes V8's code cache for each chunk of the single executable, which saves parsing the chunks at
 * every start. V8 caches only the functions that it has compiled, so this script first loads the
 * daemon's modules. Other functions are compiled on first use, and take little heap until then.
 *
 * V8 accepts a cache only from the same binary with the same flags, so `executable.ts` runs this
 * script in a separate process: `node FLAGS code-cache.ts ASSETS`, where ASSETS is a JSON file that
 * maps the names of the executable's assets to files.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { Script } from 'node:vm'
import { CACHE_SUFFIX, chunkLoader } from '../src/executable-chunks.ts'

const [assetsFile = ''] = process.argv.slice(2)
const assets = JSON.parse(readFileSync(assetsFile, 'utf8')) as Readonly<Record<string, string>>
const readAsset = (name: string): Buffer => readFileSync(assets[name] ?? name)

// The chunks expect to run inside the executable, and load their addons from the assets.
Object.assign(process.getBuiltinModule('node:sea'), {
  isSea: () => true,
  getAsset: (name: string) => readAsset(name).toString(),
  getRawAsset: readAsset,
})

const scripts = new Map<string, Script>()
function compile(name: string): Script {
  const script = scripts.get(name) ?? new Script(readAsset(name).toString('latin1'))
  scripts.set(name, script)
  return script
}

await chunkLoader(compile)('./executable-program.js').preload()
for (const [name, path] of Object.entries(assets)) {
  if (!name.endsWith(CACHE_SUFFIX)) continue
  writeFileSync(path, compile(name.slice(0, -CACHE_SUFFIX.length)).createCachedData())
}
