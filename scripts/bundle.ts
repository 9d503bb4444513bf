/**
 * Bundles Skein and its dependencies into one JavaScript file for the single executable. The bundle
 * starts in about half the time that separate files take. `loadAddon` loads native addons from the
 * executable's assets.
 */
import { join } from 'node:path'
import { build } from 'esbuild'
import type { BuildOptions, Plugin } from 'esbuild'

const ROOT = join(import.meta.dirname, '..')
const PROGRAM_FILES = join(ROOT, 'src/host/program-files.ts')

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

/** Output paths for the two JavaScript files in the single executable. */
interface Bundle {
  /** The executable's entry point, an ES module. */
  readonly main: string
  /**
   * All of Skein's code, which `main` reads as an asset. It is CommonJS, because CommonJS code can
   * be run without a file on disk.
   */
  readonly program: string
}

/**
 * Writes both files.
 * @throws if an import cannot be resolved
 */
export async function bundle({ main, program }: Bundle): Promise<void> {
  const common = {
    bundle: true,
    platform: 'node',
    target: 'node26',
    // Identifiers are not minified, so that users' stack traces stay readable.
    minifyWhitespace: true,
    minifySyntax: true,
    legalComments: 'none',
    plugins: [nativeAddons],
    logLevel: 'warning',
    // CommonJS packages expect `__filename` and `__dirname`. `import.meta.url` is only read when
    // running outside the executable.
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

/** Defines `require`, which CommonJS packages bundled into an ES module need for Node built-ins. */
const BANNER = `
import { createRequire as createRequireOfBundle } from 'node:module'
const require = createRequireOfBundle('file:///')
`
