/** What images cost: bytes on links, time to import them, time until many nodes have one. */
import { mkdtempSync, rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { tmpdir } from 'node:os'
import { HELP, exitWithUsage, parseCommandLine, exitWithError } from '../../scripts/usage.ts'
import { recordEnvironment } from '../session.ts'
import { markdownTable, summarise } from '../statistics.ts'
import { Archives } from './archives.ts'
import { measureImport } from './import.ts'
import { measureCrowd, measureUpdates } from './links.ts'

const USAGE = `Usage: npm run bench:images [-- OPTION... [PART...]]

Measures what images cost. PARTs are updates, import, crowd (default: all). Needs root.

  --layers FOLDER  where the layers are, or are built (default: /var/tmp/skein-bench-images)
  --rounds N       of imports (default: 5)
  --nodes N        that fetch from one (default: 10)
  --megabytes N    that each of them fetches (default: 100)
  --megabits N     a second on the link of each (default: 40)
  -h, --help       this text
`

const PARTS = ['updates', 'import', 'crowd'] as const

/** A line of the table: what is measured, what it must be at most, what is aimed at. */
type Row = readonly [what: string, must: number, aim: number, values: readonly number[]]

function percent(value: number): string {
  return `${(value * 100).toFixed(1)} %`
}

function factor(value: number): string {
  return `${value.toFixed(2)}×`
}

function cells([what, must, aim, values]: Row, text: (value: number) => string): string[] {
  const { median, min, max, runs } = summarise(values)
  const range = runs === 1 ? '' : ` (${text(min)}–${text(max)})`
  return [what, `≤ ${text(must)}`, `≤ ${text(aim)}`, `${text(median)}${range}`]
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
  if (unknown.length > 0) exitWithUsage(USAGE, `no such part: ${unknown.join(', ')}`)
  if (process.geteuid?.() !== 0) exitWithError('this needs root, to make layers and networks')
  const has = (part: (typeof PARTS)[number]): boolean =>
    positionals.length === 0 || positionals.includes(part)

  const output = mkdtempSync(join(tmpdir(), 'skein-bench-images-'))
  const rows: string[][] = [['', 'must', 'aim', 'measured']]
  try {
    const archives = new Archives(resolve(values.layers), output)
    await recordEnvironment([])
    if (has('updates')) {
      const { whole, app, packages } = await measureUpdates(archives)
      rows.push(
        cells(['six packages updated: bytes, of the gzip layer', 0.11, 0.03, [packages]], percent),
        cells(['small change of an application: bytes, of the image', 0.02, 0.006, [app]], percent),
        cells(['whole image: bytes, of its gzip layers', 0.9, 0.85, [whole]], percent),
      )
    }
    if (has('import')) {
      const image = archives.fromLayers('app:1', ['minbase', 'node', 'app'])
      const ratios = await measureImport(image, Number(values.rounds))
      rows.push(cells(['import, against skopeo and umoci', 1.5, 0.8, ratios], factor))
    }
    if (has('crowd')) {
      const [nodes, megabytes, megabits] = [
        Number(values.nodes),
        Number(values.megabytes),
        Number(values.megabits),
      ]
      const ratio = await measureCrowd(archives, { nodes, megabytes, megabits })
      const what = `${nodes} nodes fetch ${megabytes} MB at once, against one after another`
      rows.push(cells([what, 0.3, 0.15, [ratio]], factor))
    }
  } finally {
    rmSync(output, { recursive: true })
  }
  process.stdout.write(`\n${markdownTable(rows)}\n`)
}

await main()
