/**
 * Makes a package that Node runs from `node_modules`, where it strips no types: JavaScript with
 * typings and source maps. What the entries import comes along, so tests stay out by themselves.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cp, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { existsSync, globSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { HELP, endWithUsage, parseCommandLine } from './usage.ts'

const ROOT = dirname(import.meta.dirname)

/** What to compile. Paths are absolute or as seen from the working directory. */
interface Compilation {
  /** The folder that all sources are in; `target` gets the same layout. */
  readonly source: string
  readonly target: string
  /** Files in `source` that are run or imported from outside, programs of their own included. */
  readonly entries: readonly string[]
}

/** A program or worker beside its caller: the compiler renames only what is imported. */
const PROGRAM = /new URL\((['"])([^'"]+)\.ts\1, import\.meta\.url\)/g

/** Compiles `entries` and all that they import. @throws when the compiler refuses */
export async function compile({ source, target, entries }: Compilation): Promise<void> {
  // The compiler looks for `@types` upwards from its settings.
  await mkdir(join(ROOT, 'build'), { recursive: true })
  const directory = await mkdtemp(join(ROOT, 'build/compile-'))
  const settings = {
    extends: join(ROOT, 'tsconfig.json'),
    compilerOptions: {
      noEmit: false,
      noEmitOnError: true,
      rewriteRelativeImportExtensions: true,
      declaration: true,
      sourceMap: true,
      inlineSources: true,
      rootDir: resolve(source),
      outDir: resolve(target),
    },
    include: [],
    files: entries.map((entry) => resolve(source, entry)),
  }
  try {
    const path = join(directory, 'tsconfig.json')
    await writeFile(path, JSON.stringify(settings))
    const compiler = join(ROOT, 'node_modules/typescript/bin/tsc')
    const child = spawn(process.execPath, [compiler, '-p', path], { stdio: 'inherit' })
    const [code] = (await once(child, 'exit')) as [number | null]
    if (code !== 0) throw new Error(`${source}: the compiler refuses it`)
  } finally {
    await rm(directory, { recursive: true })
  }
  for (const name of globSync('**/*.js', { cwd: target })) await renamePrograms(join(target, name))
}

async function renamePrograms(path: string): Promise<void> {
  const text = await readFile(path, 'utf8')
  const renamed = text.replaceAll(PROGRAM, (_, quote: string, name: string) => {
    if (!existsSync(resolve(dirname(path), `${name}.js`))) {
      throw new Error(`${path}: starts ${name}.ts, which is no entry; name it as one`)
    }
    return `new URL(${quote}${name}.js${quote}, import.meta.url)`
  })
  if (renamed !== text) await writeFile(path, renamed)
}

interface Manifest {
  readonly exports: Readonly<Record<string, string>>
  /** What is packed beside the code. */
  readonly files: readonly string[]
}

/**
 * Builds the package of a folder whose `package.json` exports `.ts` files; `target` can then be
 * packed, installed or published.
 */
export async function buildPackage(source: string, target: string): Promise<void> {
  const text = await readFile(join(source, 'package.json'), 'utf8')
  const manifest = JSON.parse(text) as Manifest
  const modules = Object.entries(manifest.exports).filter(([, path]) => path.endsWith('.ts'))
  await rm(target, { recursive: true, force: true })
  await compile({ source, target, entries: modules.map(([, path]) => path) })
  for (const name of manifest.files) await cp(join(source, name), join(target, name), COPY)
  const compiled = modules.map(([name, path]) => {
    const stem = path.slice(0, -'.ts'.length)
    return [name, { types: `${stem}.d.ts`, default: `${stem}.js` }]
  })
  const exports = { ...manifest.exports, ...Object.fromEntries(compiled) }
  // Without `files` all that is in `target` is packed.
  const packed = { ...manifest, exports, files: undefined }
  await writeFile(join(target, 'package.json'), `${JSON.stringify(packed, undefined, 2)}\n`)
}

const COPY = { recursive: true, dereference: true }

const USAGE = `Usage: node scripts/build-package.ts FOLDER TARGET

Builds the package in FOLDER, whose package.json exports .ts files, as JavaScript in TARGET, which is
replaced. Then: npm pack ./TARGET

  -h, --help  this text
`

if (import.meta.main) {
  const { positionals } = parseCommandLine(USAGE, {
    options: { help: HELP },
    allowPositionals: true,
  })
  const [source, target, ...others] = positionals
  if (source === undefined || target === undefined || others.length > 0) {
    endWithUsage(USAGE, 'a folder and a target are needed')
  }
  await buildPackage(source, target)
}
