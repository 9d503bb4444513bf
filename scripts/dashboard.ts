/**
 * Bundles the dashboard's browser code into the archive that its server reads
 * (`src/features/dashboard/server/assets.ts`). `scripts/build-dashboard.sh` runs this when a source changes.
 */
import { createHash } from 'node:crypto'
import { mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { build, type BuildOptions, type Metafile } from 'esbuild'
import { ARCHIVE_PATH, PAGE_NAME, type Archive } from '../src/features/dashboard/server/assets.ts'
import { HELP, exitWithError, parseCommandLine } from './usage.ts'

const ROOT = join(import.meta.dirname, '..')
const ENTRY_POINT = 'src/features/dashboard/web/main.tsx'
const ICON = 'src/features/dashboard/web/icon.svg'

const OPTIONS = {
  absWorkingDir: ROOT,
  entryPoints: [ENTRY_POINT],
  bundle: true,
  format: 'esm',
  splitting: true,
  target: 'es2023',
  minify: true,
  outdir: 'assets',
  publicPath: '/assets',
  entryNames: '[name]-[hash]',
  chunkNames: '[name]-[hash]',
  loader: { '.svg': 'file' },
  // The full licences are in a file of their own.
  legalComments: 'none',
  metafile: true,
  write: false,
  logLevel: 'warning',
} satisfies BuildOptions

/**
 * The entry point's style sheet includes the CSS of the chunks that are loaded on demand, so the
 * page needs no other.
 */
function pageHtml({ outputs }: Metafile, icon: string): string {
  const [script = '', entry] =
    Object.entries(outputs).find(([, { entryPoint }]) => entryPoint === ENTRY_POINT) ?? []
  const chunks = (entry?.imports ?? []).filter(({ kind }) => kind === 'import-statement')
  const links = [
    `<link rel="icon" type="image/svg+xml" href="/assets/${icon}">`,
    `<link rel="license" href="/assets/licenses.txt">`,
    ...(entry?.cssBundle === undefined
      ? []
      : [`<link rel="stylesheet" href="/${entry.cssBundle}">`]),
    ...chunks.map(({ path }) => `<link rel="modulepreload" href="/assets/${basename(path)}">`),
  ]
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Skein</title>
${links.join('\n')}
<script type="module" src="/${script}"></script>
</head>
<body><noscript>The dashboard needs JavaScript. In a terminal, run "skein status" instead.</noscript></body>
</html>
`
}

/** Returns the licence of every package that has code in the bundle. */
function licencesText({ inputs }: Metafile): string {
  const packages = Object.keys(inputs).flatMap(
    (path) => /(?<=node_modules\/)(?:@[^/]+\/)?[^/]+/.exec(path) ?? [],
  )
  const notices = [...new Set(packages)].toSorted().map((name) => {
    return `${name}\n\n${readFileSync(join(ROOT, 'node_modules', name, 'LICENSE'), 'utf8').trim()}\n`
  })
  return ["Skein's dashboard includes the following libraries.\n", ...notices].join('\n---\n\n')
}

async function buildArchive(): Promise<Archive> {
  const { outputFiles, metafile } = await build(OPTIONS).catch((error: unknown) => {
    // esbuild has already printed the errors in the sources.
    if (error instanceof Error && 'errors' in error) exitWithError('cannot build the dashboard')
    throw error
  })
  const icon = readFileSync(join(ROOT, ICON))
  const iconName = `icon-${createHash('sha256').update(icon).digest('hex').slice(0, 8)}.svg`
  const files: readonly (readonly [string, string | Uint8Array])[] = [
    [PAGE_NAME, pageHtml(metafile, iconName)],
    [iconName, icon],
    ['licenses.txt', licencesText(metafile)],
    ...outputFiles.map(({ path, contents }) => [basename(path), contents] as const),
  ]
  return Object.fromEntries(
    files.map(([name, content]) => [name, gzipSync(content, { level: 9 }).toString('base64')]),
  )
}

const USAGE = `Usage: node scripts/dashboard.ts

Bundle the dashboard's browser code into ${ARCHIVE_PATH}.

  -h, --help  Show this help
`

parseCommandLine(USAGE, { options: { help: HELP } })
const archive = await buildArchive()
const target = join(ROOT, ARCHIVE_PATH)
mkdirSync(dirname(target), { recursive: true })
// Several daemons may start concurrently, and none of them may read a partial file.
writeFileSync(`${target}.${process.pid}`, JSON.stringify(archive))
renameSync(`${target}.${process.pid}`, target)
