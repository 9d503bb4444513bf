/**
 * Bundles Skein into `dist/` for the npm package. Node does not strip types under `node_modules`,
 * and a thousand separate modules would cost the daemon 20 MiB. npm runs this from the `prepare`
 * script before it packs a checkout or installs from a git URL.
 */
import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { build } from 'esbuild'
import { CLIENT_MARKER } from '../src/host/program-files.ts'
import { BUNDLE_OPTIONS } from './bundle.ts'

const ROOT = join(import.meta.dirname, '..')

await rm(join(ROOT, 'dist'), { recursive: true, force: true })
await build({
  ...BUNDLE_OPTIONS,
  entryPoints: {
    main: join(ROOT, 'src/cli/main.ts'),
    child: join(ROOT, 'src/image/unpack/child.ts'),
    'loader-child': join(ROOT, 'src/stack/posted/loader-child.ts'),
  },
  // `host/program-files.ts` expects to be two levels below the package's root.
  outdir: join(ROOT, 'dist/cli'),
  outExtension: { '.js': '.cjs' },
  // These packages search their own directories for a native addon.
  external: ['classic-level', 'koffi', 'msgpackr-extract'],
  define: { 'import.meta.dirname': '__dirname', 'import.meta.filename': '__filename' },
})
if (process.platform !== 'linux') await writeFile(join(ROOT, 'dist/cli', CLIENT_MARKER), '')
