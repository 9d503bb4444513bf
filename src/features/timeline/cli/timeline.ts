/** `skein timeline` prints what has happened in the swarm. */
import { TIMESTAMP_EXAMPLES, toUnixSeconds } from '../../../cli/flags/timestamp.ts'
import { localDateTime } from '../../../cli/output/local-time.ts'
import { isTable, printRows, type Row } from '../../../cli/output/table.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { FORMAT_FLAG, type Command, type CommandContext } from '../../../cli/parser/command.ts'
import { durationText } from '../../../formats/quantity.ts'
import type { TimelineEntryJson, TimelineJson } from '../api-types.ts'
import { unansweredWarnings } from '../unanswered.ts'
import { terminalText, type EntryRow } from './terminal-text.ts'

const DEFAULT_PERIOD = '24h'
const COLUMNS = ['Time', 'Node', 'Kind', 'Subject', 'Message'] as const

export const timeline: Command = {
  usage: '[OPTIONS]',
  short: 'Show past problems, power cuts, failovers, deployments and crashes',
  examples: [
    { help: 'Show what happened last night', line: 'skein timeline --since 12h' },
    { help: "Show one service's week", line: 'skein timeline --since 168h --service web' },
    {
      help: 'List the power cuts as JSON',
      line: 'skein timeline --since 0 --kind power-cut --json',
    },
  ],
  minimum: 0,
  maximum: 0,
  flags: [
    FORMAT_FLAG,
    { name: 'kind', kind: 'list', help: 'Show only this kind of entry or of problem' },
    { name: 'node', kind: 'list', help: 'Show only what happened to or on this node' },
    { name: 'service', kind: 'list', help: 'Show only what happened to this service' },
    {
      name: 'since',
      kind: 'string',
      help: `Show entries since timestamp ${TIMESTAMP_EXAMPLES} (default ${DEFAULT_PERIOD})`,
    },
    { name: 'until', kind: 'string', help: `Show entries before timestamp ${TIMESTAMP_EXAMPLES}` },
  ],
  async run(context, args) {
    const list = (name: string): string | undefined => args.list(name).join(',') || undefined
    const filters = { node: list('node'), service: list('service'), kind: list('kind') }
    const query = { ...periodOf(args, context.now()), ...filters }
    const response = await context.client.request('GET /skein/timeline', { query })
    await printEntries(context, args, response.Entries)
    for (const text of warningsOf(response, args)) context.console.writeError(`WARNING: ${text}\n`)
    return 0
  },
}

/** A board whose clock has not been set would otherwise ask for a time before 1970. */
function seconds(flag: string, text: string, nowMs: number): string {
  return String(Math.max(0, Number(toUnixSeconds(flag, text, nowMs))))
}

function periodOf(args: Arguments, nowMs: number): { since: string; until: string | undefined } {
  const [sinceText, untilText] = [args.text('since'), args.text('until')]
  const until = untilText === undefined ? undefined : seconds('until', untilText, nowMs)
  if (sinceText !== undefined) return { since: seconds('since', sinceText, nowMs), until }
  const endMs = until === undefined ? nowMs : Number(until) * 1000
  return { since: seconds('since', DEFAULT_PERIOD, endMs), until }
}

async function printEntries(
  context: CommandContext,
  args: Arguments,
  entries: readonly TimelineEntryJson[],
): Promise<void> {
  if (args.text('format')?.trim() === 'json') {
    for (const entry of entries) context.console.write(`${JSON.stringify(entry)}\n`)
    return
  }
  if (context.console.isTerminal && !args.has('format')) {
    context.console.write(terminalText(entries.map(rowOf), context.console), 'verbatim')
    return
  }
  await printRows(context, entries.map(rowOf), {
    args,
    identifier: 'Message',
    columns: COLUMNS.map((name) => [name.toUpperCase(), name]),
  })
}

function rowOf(entry: TimelineEntryJson): Row & EntryRow {
  const { ID, NodeID, Node, Kind, Severity, SubjectID, Subject, Problem = '', Count = 1 } = entry
  const fields = { ID, NodeID, Node, Kind, Severity, SubjectID, Subject, Problem }
  return {
    ...fields,
    Time: localDateTime(entry.Time) + (entry.TimeUncertain ? '?' : ''),
    Message: entry.Message + detailOf(entry),
    Count: String(Count),
  }
}

function detailOf({ Kind, Time, BeganAt, EndedAt, Count, LastAt }: TimelineEntryJson): string {
  if (LastAt !== undefined) return ` (${Count} times until ${localDateTime(LastAt)})`
  if (BeganAt === undefined) return Kind === 'problem-began' && !EndedAt ? ' (ongoing)' : ''
  return ` after ${durationText(Date.parse(Time) - Date.parse(BeganAt)).toLowerCase()}`
}

function warningsOf({ Entries, Unanswered, Warnings }: TimelineJson, args: Arguments): string[] {
  const isUncertain = isTable(args) && Entries.some(({ TimeUncertain }) => TimeUncertain)
  const legend = "a time with ? is the earliest possible one, because the node's clock was not set"
  return [...unansweredWarnings(Unanswered), ...Warnings, ...(isUncertain ? [legend] : [])]
}
