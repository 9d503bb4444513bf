/**
 * Bundles Skein and its dependencies into one JavaScript file for the single executable. A bundle
 * starts much faster than separate files and takes less memory. `loadAddon` loads native addons from
 * the executable's assets.
 */
import { isAscii } from 'node:buffer'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { build, type BuildOptions, type Plugin } from 'esbuild'

const ROOT = join(import.meta.dirname, '..')
const PROGRAM_FILES = join(ROOT, 'src/host/program-files.ts')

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

/** Output paths for the two JavaScript files in the single executable. */
interface Bundle {
  /** The executable's entry point. */
  readonly main: string
  /**
   * All of Skein's code, which `main` reads as an asset. It is an ASCII script that evaluates to a
   * `ProgramFactory` (`src/executable.ts`).
   */
  readonly program: string
}

/**
 * Writes both files.
 * @throws if an import cannot be resolved, or the program is not ASCII
 */
export async function bundle(
  { main, program }: Bundle,
  edits: readonly SourceEdit[] = [],
): Promise<void> {
  const common = {
    ...BUNDLE_OPTIONS,
    plugins: [nativeAddons, ...edits.map(sourceEdit)],
    // CommonJS packages expect `__filename` and `__dirname`. `import.meta` is only read when running
    // outside the executable.
    define: { __filename: '"/skein"', __dirname: '"/"', 'import.meta': '{}' },
  } satisfies BuildOptions
  await build({
    ...common,
    entryPoints: [join(ROOT, 'src/executable.ts')],
    outfile: main,
  })
  await build({
    ...common,
    entryPoints: [join(ROOT, 'src/executable-program.ts')],
    outfile: program,
    banner: { js: '(function (require, module) {' },
    footer: { js: 'return module.exports })' },
  })
  // V8 stores ASCII in one byte per character. esbuild escapes other characters, except in regular
  // expressions.
  if (!isAscii(readFileSync(program))) {
    throw new Error(`${program}: escape the non-ASCII characters in regular expressions`)
  }
}
