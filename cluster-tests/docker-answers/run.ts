/**
 * `npm run compare`: what the docker CLI asked dockerd, asked of daemons of this checkout, and where
 * the answers differ.
 */
import { HELP, endWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { Lab } from './lab.ts'
import { play } from './play.ts'
import { readRecordings } from './recordings.ts'
import type { Outcome } from './replay.ts'
import { NOT_PLAYED, SEQUENCES } from './sequences.ts'

const USAGE = `Usage: npm run compare [-- [OPTIONS] [SEQUENCE...]]

Asks daemons of this checkout what the docker CLI asked dockerd in ${readRecordings().length} recorded commands, and
compares status, members and values. Ends with 1 when something differs that is not in the list of
what differs on purpose (docs/reference/docker-compatibility.md).

Sequences: ${SEQUENCES.map(({ name }) => name).join(', ')} (default: all)

  --all        every difference at every command, also those on purpose
               (default: each at the first command that has it)
  --grep TEXT  show only commands that contain this
  -h, --help   this text
`

const { values, positionals } = parseCommandLine(USAGE, {
  allowPositionals: true,
  options: {
    all: { type: 'boolean', default: false },
    grep: { type: 'string', default: '' },
    help: HELP,
  },
})
const unknown = positionals.find((name) => !SEQUENCES.some((one) => one.name === name))
if (unknown !== undefined) endWithUsage(USAGE, `there is no sequence ${unknown}`)

const COLUMNS = 76
const shown = new Set<string>()
const counts = { same: 0, 'differs on purpose': 0, differs: 0 }

function report({ recording, findings }: Outcome): void {
  const isFaulty = findings.some(({ why }) => why === undefined)
  const word = findings.length === 0 ? 'same' : isFaulty ? 'differs' : 'differs on purpose'
  counts[word] += 1
  const command = recording.command.slice(0, COLUMNS)
  if (!recording.command.includes(values.grep)) return
  process.stdout.write(`${recording.name.slice(0, 3)} ${command.padEnd(COLUMNS)} ${word}\n`)
  for (const { text, why } of findings) {
    if (!values.all && (why !== undefined || shown.has(text))) continue
    shown.add(text)
    process.stdout.write(`      ${text}${why === undefined ? '' : ` (${why})`}\n`)
  }
}

{
  await using lab = new Lab()
  await lab.start()
  for await (const outcome of play(lab, positionals)) report(outcome)
}
const all = Object.entries(counts).map(([word, count]) => `${count} ${word}`)
process.stdout.write(`${all.join(', ')}\n`)
process.stdout.write(`Not played: ${NOT_PLAYED.join('; ')}\n`)
process.exitCode = counts.differs > 0 ? 1 : 0
