/**
 * Compiles Skein to `dist/` for the npm package, because Node does not strip types under
 * `node_modules`. npm runs this from the `prepare` script before it packs a checkout or installs
 * from a git URL.
 */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { compile } from './build-package.ts'

const ROOT = join(import.meta.dirname, '..')
const target = join(ROOT, 'dist')

await rm(target, { recursive: true, force: true })
const entries = ['cli/main.ts', 'image/unpack/child.ts']
await compile({ source: join(ROOT, 'src'), target, entries })
