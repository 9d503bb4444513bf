/**
 * Image benchmarks: bytes transferred, load time, and the time to distribute an image to many
 * nodes.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { tmpdir } from 'node:os'
import { HELP, exitWithUsage, parseCommandLine, exitWithError } from '../../scripts/usage.ts'
import { recordEnvironment } from '../session.ts'
import { markdownTable, summarise } from '../statistics.ts'
import { Archives } from './archives.ts'
import { measureImport } from './import.ts'
import { measureConcurrentFetch, measureUpdates } from './links.ts'

const USAGE = `Usage: npm run bench:images [-- OPTION... [PART...]]

Benchmark image loading and transfers. PART is updates, import or crowd (default: all).
Requires root.

  --layers FOLDER  Cache directory for the layers (default: /var/tmp/skein-bench-images)
  --rounds N       Number of import rounds (default: 5)
  --nodes N        Number of nodes that fetch from one source (default: 10)
  --megabytes N    Size of the image that they fetch (default: 100)
  --megabits N     Speed of each node's link in Mbit/s (default: 40)
  -h, --help       Show this help
`

const PARTS = ['updates', 'import', 'crowd'] as const

/** A table row: the measurement, its highest acceptable value, its target, and the results. */
type Row = readonly [label: string, limit: number, target: number, values: readonly number[]]

function formatPercent(value: number): string {
  return `${(value * 100).toFixed(1)} %`
}

function formatFactor(value: number): string {
  return `${value.toFixed(2)}×`
}

function formatRow(
  [label, limit, target, values]: Row,
  format: (value: number) => string,
): string[] {
  const { median, min, max, runs } = summarise(values)
  const range = runs === 1 ? '' : ` (${format(min)}–${format(max)})`
  return [label, `≤ ${format(limit)}`, `≤ ${format(target)}`, `${format(median)}${range}`]
}

async function main(): Promise<void> {
  const { values, positionals } = parseCommandLine(USAGE, {
    options: {
      layers: { type: 'string', default: '/var/tmp/skein-bench-images' },
      rounds: { type: 'string', default: '5' },
      nodes: { type: 'string', default: '10' },
      megabytes: { type: 'string', default: '100' },
      megabits: { type: 'string', default: '40' },
      help: HELP,
    },
    allowPositionals: true,
  })
  const unknown = positionals.filter((name) => PARTS.every((part) => part !== name))
  if (unknown.length > 0) exitWithUsage(USAGE, `unknown part: ${unknown.join(', ')}`)
  if (process.geteuid?.() !== 0)
    exitWithError('this benchmark requires root to build layers and create network namespaces')
  const isSelected = (part: (typeof PARTS)[number]): boolean =>
    positionals.length === 0 || positionals.includes(part)

  const output = mkdtempSync(join(tmpdir(), 'skein-bench-images-'))
  const rows: string[][] = [['Measurement', 'Limit', 'Target', 'Result']]
  try {
    const archives = new Archives(resolve(values.layers), output)
    await recordEnvironment([])
    if (isSelected('updates')) {
      const { whole, app, packages } = await measureUpdates(archives)
      rows.push(
        formatRow(
          ['Bytes after updating six packages ÷ gzip layer', 0.11, 0.03, [packages]],
          formatPercent,
        ),
        formatRow(
          ['Bytes after a small application change ÷ image', 0.02, 0.006, [app]],
          formatPercent,
        ),
        formatRow(['Bytes for a whole image ÷ gzip layers', 0.9, 0.85, [whole]], formatPercent),
      )
    }
    if (isSelected('import')) {
      const image = archives.fromLayers('app:1', ['minbase', 'node', 'app'])
      const ratios = await measureImport(image, Number(values.rounds))
      rows.push(
        formatRow(['Time to load an archive ÷ skopeo and umoci', 1.5, 0.8, ratios], formatFactor),
      )
    }
    if (isSelected('crowd')) {
      const [nodes, megabytes, megabits] = [
        Number(values.nodes),
        Number(values.megabytes),
        Number(values.megabits),
      ]
      const ratio = await measureConcurrentFetch(archives, { nodes, megabytes, megabits })
      const label = `Time for ${nodes} nodes to fetch ${megabytes} MB at once ÷ one after another`
      rows.push(formatRow([label, 0.3, 0.15, [ratio]], formatFactor))
    }
  } finally {
    rmSync(output, { recursive: true })
  }
  process.stdout.write(`\n${markdownTable(rows)}\n`)
}

await main()
