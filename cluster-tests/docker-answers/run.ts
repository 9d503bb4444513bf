/**
 * `npm run compare` replays recorded docker CLI requests against daemons from this checkout and
 * reports where their responses differ from dockerd's.
 */
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { ReplayCluster } from './replay-cluster.ts'
import { replaySequences } from './replay-sequences.ts'
import { readRecordings } from './recordings.ts'
import type { Outcome } from './replay.ts'
import { NOT_REPLAYED, SEQUENCES } from './sequences.ts'

const USAGE = `Usage: npm run compare [-- [OPTIONS] [SEQUENCE...]]

Replay ${readRecordings().length} recorded docker commands against daemons from this checkout, and
compare each response with dockerd's. Exits with status 1 if a difference is not listed as
intentional (see docs/reference/docker-compatibility.md).

Sequences: ${SEQUENCES.map(({ name }) => name).join(', ')} (default: all)

  --all        Show every difference for every command, including intentional ones
               (default: show each difference once)
  --grep TEXT  Show only commands that contain TEXT
  -h, --help   Show this help
`

const { values, positionals } = parseCommandLine(USAGE, {
  allowPositionals: true,
  options: {
    all: { type: 'boolean', default: false },
    grep: { type: 'string', default: '' },
    help: HELP,
  },
})
const unknown = positionals.find((name) => !SEQUENCES.some((sequence) => sequence.name === name))
if (unknown !== undefined) exitWithUsage(USAGE, `unknown sequence: ${unknown}`)

const names = SEQUENCES.filter(({ name }) => positionals.includes(name)).flatMap(
  ({ name, requires = [] }) => [...requires, name],
)

const COLUMNS = 76
const shown = new Set<string>()
const counts = { same: 0, 'differs intentionally': 0, differs: 0 }

function report({ recording, findings }: Outcome): void {
  const isUnexplained = findings.some(({ why }) => why === undefined)
  const verdict =
    findings.length === 0 ? 'same' : isUnexplained ? 'differs' : 'differs intentionally'
  counts[verdict] += 1
  const command = recording.command.slice(0, COLUMNS)
  if (!recording.command.includes(values.grep)) return
  process.stdout.write(`${recording.name.slice(0, 3)} ${command.padEnd(COLUMNS)} ${verdict}\n`)
  for (const { text, why } of findings) {
    if (!values.all && (why !== undefined || shown.has(text))) continue
    shown.add(text)
    process.stdout.write(`      ${text}${why === undefined ? '' : ` (${why})`}\n`)
  }
}

{
  await using cluster = new ReplayCluster()
  await cluster.start()
  for await (const outcome of replaySequences(cluster, names)) report(outcome)
}
const all = Object.entries(counts).map(([verdict, count]) => `${count} ${verdict}`)
process.stdout.write(`${all.join(', ')}\n`)
process.stdout.write(`Not replayed: ${NOT_REPLAYED.join('; ')}\n`)
process.exitCode = counts.differs > 0 ? 1 : 0
