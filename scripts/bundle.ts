/**
 * Bundles Skein and its dependencies for the single executable. A bundle starts much faster than
 * separate files and takes less memory. It is split into chunks at each `import()`, and
 * `src/executable-chunks.ts` loads them. `loadAddon` loads native addons from the executable's assets.
 */
import { isAscii } from 'node:buffer'
import { readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { build, type BuildOptions, type Plugin } from 'esbuild'
import { chunkScript } from './chunk-script.ts'

const ROOT = join(import.meta.dirname, '..')

/** The sources of the chunks that are loaded by name. */
const ENTRY_POINTS = ['src/executable-program.ts', 'src/host/addon.ts', 'src/host/program-files.ts']
const PROGRAM_FILES = './program-files.js'

/** The settings that the single executable shares with the npm package (`compile.ts`). */
export const BUNDLE_OPTIONS = {
  bundle: true,
  platform: 'node',
  target: 'esnext',
  // Importing a built-in module from an ES module also loads everything that the built-in module
  // would load lazily, so bundles always use `require`.
  format: 'cjs',
  supported: { 'dynamic-import': false },
  // Identifiers are not minified, so that users' stack traces stay readable.
  minifyWhitespace: true,
  minifySyntax: true,
  // Node prints the whole line on which an uncaught error was thrown.
  lineLimit: 500,
  legalComments: 'none',
  logLevel: 'warning',
} satisfies BuildOptions

/** Modules that search the disk for a native addon, and the code that replaces them. */
const REPLACEMENTS: readonly { readonly file: RegExp; readonly code: string }[] = [
  {
    file: /\/classic-level\/binding\.js$/,
    code: `module.exports = require('${PROGRAM_FILES}').loadAddon('classic-level.node')`,
  },
  {
    file: /\/koffi\/src\/koffi\/src\/static\.cjs$/,
    code: `exports.loadStatic = () => require('${PROGRAM_FILES}').loadAddon('koffi.node')`,
  },
  // msgpackr works without its addon, which gives only a small speed-up.
  { file: /\/msgpackr-extract\/index\.js$/, code: "throw new Error('not bundled')" },
]

const nativeAddons: Plugin = {
  name: 'native addons',
  setup(builder) {
    // koffi's ES module build loads its addon with `createRequire`, which bundlers cannot follow.
    builder.onResolve({ filter: /^koffi$/ }, () => ({
      path: join(ROOT, 'node_modules/koffi/src/koffi/index.cjs'),
    }))
    for (const { file, code } of REPLACEMENTS) {
      builder.onLoad({ filter: file }, () => ({ contents: code, resolveDir: ROOT }))
    }
  },
}

/** A change to one source file, with which tests imitate a later release. */
export interface SourceEdit {
  /** Relative to the repository. */
  readonly path: string
  readonly find: RegExp
  readonly replacement: string
}

function sourceEdit({ path, find, replacement }: SourceEdit): Plugin {
  const text = readFileSync(join(ROOT, path), 'utf8')
  if (!find.test(text)) throw new Error(`${path} does not match ${find}`)
  const edited = { contents: text.replace(find, replacement), loader: 'ts' } as const
  return {
    name: `edit ${path}`,
    setup: (builder) => builder.onLoad({ filter: new RegExp(`/${path}$`) }, () => edited),
  }
}

/** The paths of the JavaScript files in the single executable. */
interface Bundle {
  /** The executable's entry point. */
  readonly main: string
  /** All of Skein's code, by import path. */
  readonly chunks: Readonly<Record<string, string>>
}

/**
 * Writes the files to `directory`.
 * @throws if an import cannot be resolved, or a chunk cannot be converted to an ASCII script
 */
export async function bundle(
  directory: string,
  edits: readonly SourceEdit[] = [],
): Promise<Bundle> {
  const common = {
    ...BUNDLE_OPTIONS,
    plugins: [nativeAddons, ...edits.map(sourceEdit)],
    // CommonJS packages expect `__filename` and `__dirname`.
    define: { __filename: '"/skein"', __dirname: '"/"' },
    // `import.meta` is only read when running outside the executable.
    supported: { 'import-meta': false },
    logOverride: { 'empty-import-meta': 'silent' },
  } satisfies BuildOptions
  const main = join(directory, 'main.cjs')
  await build({ ...common, entryPoints: [join(ROOT, 'src/executable.ts')], outfile: main })
  const { outputFiles } = await build({
    ...common,
    entryPoints: ENTRY_POINTS.map((path) => join(ROOT, path)),
    entryNames: '[name]',
    external: [PROGRAM_FILES],
    format: 'esm',
    splitting: true,
    outdir: directory,
    write: false,
  })
  const chunks: Record<string, string> = {}
  for (const { path, contents, text } of outputFiles) {
    // V8 stores ASCII in one byte per character. esbuild escapes other characters, except in regular
    // expressions.
    if (!isAscii(contents)) {
      const excerpt = /.{0,40}[^\0-~].{0,40}/.exec(text)?.[0]
      throw new Error(`escape the non-ASCII characters in this regular expression: ${excerpt}`)
    }
    writeFileSync(path, chunkScript(text))
    chunks[`./${basename(path)}`] = path
  }
  return { main, chunks }
}
