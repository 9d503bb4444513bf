/** Lays the timeline out for a terminal: a heading for each day, and messages that wrap. */
import { printableData } from '../../../base/printable.ts'
import { colourise } from '../../../cli/output/colours.ts'
import type { Console } from '../../../cli/parser/command.ts'
import { wrapText } from '../../../cli/parser/help.ts'

export type EntryRow = Readonly<
  Record<'Time' | 'Node' | 'Kind' | 'Severity' | 'Problem' | 'Subject' | 'Message', string>
>

/** These entries also have a mark in the margin, so that they stand out without colour. */
const HEADLINES: ReadonlyMap<string, string> = new Map([
  ['power-cut', 'POWER CUT'],
  ['standby-takeover', 'FAILOVER'],
  ['volume-failover', 'FAILOVER'],
  ['cluster-forced', 'RECOVERY'],
])

/** The kinds of entry and of problem for which it matters which node has recorded them. */
const LOCAL_KINDS: ReadonlySet<string> = new Set([
  'standby-takeover',
  'task-crashed',
  'oom-kill',
  'volume-removed',
  'volume-restored',
  'no-leader',
  'quorum-lost',
])

const MESSAGE_WIDTH_MIN = 10

export function terminalText(
  rows: readonly EntryRow[],
  console: Pick<Console, 'columns' | 'hasColours'>,
): string {
  const longest = rows.reduce((length, { Subject }) => Math.max(length, Subject.length), 0)
  const subjectWidth = Math.min(longest, Math.floor(console.columns / 4))
  const days = Map.groupBy(printableData(rows), ({ Time }) => Time.split(' ')[0])
  const sections = [...days].map(([day, entries]) => {
    const lines = entries.flatMap((row) => entryLines(row, subjectWidth, console))
    return `${[day, ...lines].join('\n')}\n`
  })
  return sections.join('\n') || 'No entries in this period.\n'
}

function entryLines(
  { Time, Node, Kind, Severity, Problem, Subject, Message }: EntryRow,
  subjectWidth: number,
  { columns, hasColours }: Pick<Console, 'columns' | 'hasColours'>,
): string[] {
  // A planned takeover is not a failover.
  const headline = Severity === 'info' ? undefined : HEADLINES.get(Kind)
  const place = LOCAL_KINDS.has(Problem || Kind) ? `on ${Node}: ` : ''
  const text = (headline === undefined ? '' : headline + (place ? ' ' : ': ')) + place + Message
  const margin = `${headline === undefined ? '  ' : '!!'} ${(Time.split(' ')[1] ?? '').padEnd(9)} `
  const indent = margin.length + subjectWidth + 2
  const messages = fit(text, Math.max(MESSAGE_WIDTH_MIN, columns - indent))
  // A long subject gets lines of its own, so that it stays in one piece.
  const [subjects, first] =
    Subject.length > subjectWidth
      ? [fit(Subject, Math.max(MESSAGE_WIDTH_MIN, columns - margin.length)), '']
      : [[], Subject]
  const lines = [
    ...subjects,
    ...messages.map((line, index) => (index === 0 ? first : '').padEnd(subjectWidth + 2) + line),
  ].map((line, index) => (index === 0 ? margin : '').padEnd(margin.length) + line)
  return headline !== undefined && hasColours ? lines.map((line) => colourise(line, 'bad')) : lines
}

/** Breaks a word only if it is longer than a line. */
function fit(text: string, width: number): string[] {
  const cut = (line: string): string[] =>
    line.length > width ? [line.slice(0, width), ...cut(line.slice(width))] : [line]
  return wrapText(text, width).flatMap(cut)
}
