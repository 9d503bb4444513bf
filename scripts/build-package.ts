/**
 * Builds a package of JavaScript with type declarations and source maps, because Node does not
 * strip types under `node_modules`. Only the entry points and their imports are compiled, which
 * leaves out the tests.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cp, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { existsSync, globSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { HELP, exitWithUsage, parseCommandLine } from './usage.ts'

const ROOT = dirname(import.meta.dirname)

/** Paths are absolute or relative to the working directory. */
interface Compilation {
  /** The directory that contains all sources. Its layout is reproduced in `target`. */
  readonly source: string
  readonly target: string
  /** Entry points, relative to `source`. Include files that are started as separate programs. */
  readonly entries: readonly string[]
}

/** Matches a reference to a program or worker file. The compiler only rewrites import paths. */
const PROGRAM_URL = /new URL\((['"])([^'"]+)\.ts\1, import\.meta\.url\)/g

/**
 * Compiles `entries` and everything they import.
 * @throws if compilation fails
 */
async function compile({ source, target, entries }: Compilation): Promise<void> {
  // The compiler searches for `@types` upwards from the directory of its tsconfig.json.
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
    if (code !== 0) throw new Error(`${source}: compilation failed`)
  } finally {
    await rm(directory, { recursive: true })
  }
  for (const name of globSync('**/*.js', { cwd: target }))
    await rewriteProgramPaths(join(target, name))
}

async function rewriteProgramPaths(path: string): Promise<void> {
  const text = await readFile(path, 'utf8')
  const rewritten = text.replaceAll(PROGRAM_URL, (_, quote: string, name: string) => {
    if (!existsSync(resolve(dirname(path), `${name}.js`))) {
      throw new Error(
        `${path}: starts ${name}.ts, which is not an entry point; add it to the entries`,
      )
    }
    return `new URL(${quote}${name}.js${quote}, import.meta.url)`
  })
  if (rewritten !== text) await writeFile(path, rewritten)
}

interface Manifest {
  readonly exports: Readonly<Record<string, string>>
  /** Additional files to include in the package. */
  readonly files: readonly string[]
}

/**
 * Builds a package from a directory whose `package.json` exports `.ts` files. `target` can then be
 * packed, installed or published.
 */
export async function buildPackage(source: string, target: string): Promise<void> {
  const text = await readFile(join(source, 'package.json'), 'utf8')
  const manifest = JSON.parse(text) as Manifest
  const modules = Object.entries(manifest.exports).filter(([, path]) => path.endsWith('.ts'))
  await rm(target, { recursive: true, force: true })
  await compile({ source, target, entries: modules.map(([, path]) => path) })
  for (const name of manifest.files) await cp(join(source, name), join(target, name), COPY_OPTIONS)
  const compiled = modules.map(([name, path]) => {
    const stem = path.slice(0, -'.ts'.length)
    return [name, { types: `${stem}.d.ts`, default: `${stem}.js` }]
  })
  const exports = { ...manifest.exports, ...Object.fromEntries(compiled) }
  // Without a `files` field, npm packs everything in `target`.
  const packed = { ...manifest, exports, files: undefined }
  await writeFile(join(target, 'package.json'), `${JSON.stringify(packed, undefined, 2)}\n`)
}

const COPY_OPTIONS = { recursive: true, dereference: true }

const USAGE = `Usage: node scripts/build-package.ts FOLDER TARGET

Compile the package in FOLDER, whose package.json exports .ts files, to JavaScript. TARGET is
replaced with the result, which you can pack with "npm pack ./TARGET".

  -h, --help  Show this help
`

if (import.meta.main) {
  const { positionals } = parseCommandLine(USAGE, {
    options: { help: HELP },
    allowPositionals: true,
  })
  const [source, target, ...others] = positionals
  if (source === undefined || target === undefined || others.length > 0) {
    exitWithUsage(USAGE, 'expected exactly two arguments, FOLDER and TARGET')
  }
  await buildPackage(source, target)
}
