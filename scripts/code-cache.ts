/**
 * Writes V8's code cache for the bundle of the single executable, which saves parsing the bundle at
 * every start. V8 caches only the functions that it has compiled, so this script first loads the
 * daemon's modules. The rest of the bundle is compiled on first use, and takes no heap until then.
 *
 * V8 accepts a cache only from the same binary with the same flags, so `executable.ts` runs this
 * script in a separate process: `node FLAGS code-cache.ts ASSETS OUTPUT`, where ASSETS is a JSON
 * object that maps the names of the executable's assets to files.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { Script } from 'node:vm'
import type { ProgramFactory } from '../src/executable.ts'

const [assetsJson = '', output = ''] = process.argv.slice(2)
const assets = JSON.parse(assetsJson) as Readonly<Record<string, string>>
const readAsset = (name: string): Buffer => readFileSync(assets[name] ?? name)

// The bundle expects to run inside the executable, and loads its addons from the assets.
Object.assign(process.getBuiltinModule('node:sea'), {
  isSea: () => true,
  getAsset: (name: string) => readAsset(name).toString(),
  getRawAsset: readAsset,
})

const script = new Script(readAsset('program.js').toString('latin1'))
await (script.runInThisContext() as ProgramFactory)(createRequire('file:///'), {}).preload()
writeFileSync(output, script.createCachedData())
