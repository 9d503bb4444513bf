/**
 * All of Skein and its packages as one file of JavaScript, for the single executable: it starts
 * in about half the time of many files. Native addons come from the executable, by `loadAddon`.
 */
import { join } from 'node:path'
import { build } from 'esbuild'
import type { BuildOptions, Plugin } from 'esbuild'

const ROOT = join(import.meta.dirname, '..')
const PROGRAM_FILES = join(ROOT, 'src/host/program-files.ts')

/** What packages with native parts look for on the disk, and what they get instead. */
const REPLACED: readonly { readonly file: RegExp; readonly code: string }[] = [
  {
    file: /\/classic-level\/binding\.js$/,
    code: `module.exports = require('${PROGRAM_FILES}').loadAddon('classic-level.node')`,
  },
  {
    file: /\/koffi\/src\/koffi\/src\/static\.cjs$/,
    code: `exports.loadStatic = () => require('${PROGRAM_FILES}').loadAddon('koffi.node')`,
  },
  // msgpackr does without; it saves little.
  { file: /\/msgpackr-extract\/index\.js$/, code: `throw new Error('left out')` },
]

const nativeParts: Plugin = {
  name: 'native parts',
  setup(builder) {
    // Its other form finds its addon by `createRequire`, which no bundler follows.
    builder.onResolve({ filter: /^koffi$/ }, () => ({
      path: join(ROOT, 'node_modules/koffi/src/koffi/index.cjs'),
    }))
    for (const { file, code } of REPLACED) {
      builder.onLoad({ filter: file }, () => ({ contents: code, resolveDir: ROOT }))
    }
  },
}

/** The files of the single executable. */
interface Bundle {
  /** Begins the executable; an ES module. */
  readonly main: string
  /** All of Skein, which `main` reads as an asset; CommonJS, which can be run without a file. */
  readonly program: string
}

/** Writes both files. @throws when something cannot be resolved */
export async function bundle({ main, program }: Bundle): Promise<void> {
  const common = {
    bundle: true,
    platform: 'node',
    target: 'node26',
    // Names stay: stack traces of users are to be read.
    minifyWhitespace: true,
    minifySyntax: true,
    legalComments: 'none',
    plugins: [nativeParts],
    logLevel: 'warning',
    // What CommonJS packages expect to be there; the last is read only where there are files.
    define: { __filename: '"/skein"', __dirname: '"/"', 'import.meta.url': '"file:///"' },
  } satisfies BuildOptions
  await build({
    ...common,
    entryPoints: [join(ROOT, 'src/executable.ts')],
    outfile: main,
    format: 'esm',
    banner: { js: BANNER },
  })
  await build({
    ...common,
    entryPoints: [join(ROOT, 'src/executable-program.ts')],
    outfile: program,
    format: 'cjs',
  })
}

/** CommonJS packages in an ES module ask for Node's own modules by it. */
const BANNER = `
import { createRequire as createRequireOfBundle } from 'node:module'
const require = createRequireOfBundle('file:///')
`
