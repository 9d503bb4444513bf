/** `skein stats` shows the resource usage of the whole swarm, live or over the last day. */
import type { StatsFrame } from '../../../api/stats/current-stats.ts'
import type { Points } from '../../../api/stats/past-stats.ts'
import { GROUPINGS, type Grouping } from '../../../monitoring/usage/interfaces.ts'
import type { RowSubject } from '../../../api/stats/stats-scope.ts'
import { hasErrno } from '../../../base/errors.ts'
import { readJsonLines, type Query } from '../../../client/connection.ts'
import { TIMESTAMP_EXAMPLES, toUnixSeconds } from '../../flags/timestamp.ts'
import { byName } from '../../output/human.ts'
import { printRows } from '../../output/table.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, FORMAT_FLAG, invalidFlag } from '../../parser/command.ts'
import type { Command, CommandContext, Console } from '../../parser/command.ts'
import { LiveTable } from './live-table.ts'
import { average, currentColumns, currentRow, historyColumns, historyRow } from './stats-rows.ts'

const ORDERS = ['name', 'cpu', 'memory'] as const
const HISTORY_MINUTES_MAX = 24 * 60

interface View {
  readonly args: Arguments
  readonly by: Grouping
  readonly order: (typeof ORDERS)[number]
  readonly query: Query
}

export const stats: Command = {
  usage: '[OPTIONS] [SERVICE...]',
  short: 'Show CPU, memory, network and disk usage across the swarm',
  examples: [
    { help: 'Watch the services, with the largest first', line: 'skein stats --sort memory' },
    { help: "Print each node's usage once", line: 'skein stats --by node --no-stream' },
    { help: 'Show the last 12 hours of a service', line: 'skein stats --since 12h web' },
  ],
  minimum: 0,
  flags: [
    {
      name: 'by',
      kind: 'string',
      help: 'Show a row for each "service", "task" or "node" (default "service")',
    },
    FORMAT_FLAG,
    { name: 'no-stream', kind: 'boolean', help: 'Print one result and exit' },
    { name: 'node', kind: 'list', help: 'Only include this node' },
    {
      name: 'since',
      kind: 'string',
      help: `Show up to 24 hours of history, since timestamp ${TIMESTAMP_EXAMPLES}`,
    },
    { name: 'sort', kind: 'string', help: 'Sort by "name", "cpu" or "memory" (default "name")' },
  ],
  async run(context, args) {
    const by = choice(args, 'by', GROUPINGS)
    const query = { by, service: args.positionals, node: args.list('node') }
    const view = { args, by, order: choice(args, 'sort', ORDERS), query }
    const since = args.text('since')
    await (since === undefined ? showCurrent(context, view) : showHistory(context, view, since))
    return 0
  },
}

async function showCurrent(context: CommandContext, view: View): Promise<void> {
  const { console } = context
  const { args, by } = view
  const isStream = !args.flag('no-stream')
  const isLive = isStream && console.isTerminal && (args.text('format') ?? 'table') === 'table'
  const live = new LiveTable(console)
  const columns = currentColumns(by)
  let warned: readonly string[] = []
  for await (const { Time, Rows, Warnings } of readFrames(context, view.query, isStream)) {
    const rows = sortRows(Rows, view)
    const cells = rows.map((row) => currentRow(row, by))
    if (isLive) {
      live.draw(cells, columns, Warnings)
      continue
    }
    warn(
      console,
      Warnings.filter((warning) => !warned.includes(warning)),
    )
    warned = Warnings
    if (args.text('format') === 'json') printJson(console, rows, { Time })
    else await printRows(context, cells, { args, columns, identifier: 'Name' })
  }
}

async function* readFrames(
  { client }: CommandContext,
  query: Query,
  isStream: boolean,
): AsyncGenerator<StatsFrame> {
  const options = { query: { ...query, stream: String(isStream) } }
  const response = await client.stream('GET /skein/stats', options)
  try {
    for await (const frame of readJsonLines(response)) {
      yield frame
      if (!isStream) return
    }
  } catch (error) {
    if (!hasErrno(error, 'ECONNRESET')) throw error
  }
  throw new CommandError('the stream ended: the daemon stopped or the connection was lost')
}

async function showHistory(context: CommandContext, view: View, since: string): Promise<void> {
  const { client, console } = context
  const { args, by } = view
  const query = { ...view.query, minutes: String(minutesSince(since, context.now())) }
  const history = await client.request('GET /skein/stats/history', { query })
  const { Time, StepSeconds, Warnings } = history
  const rows = sortRows(history.Rows, view).filter((row) => row.MemoryBytes.some((p) => p !== null))
  const emptyHint = 'there is no history yet: nodes take a sample once a minute, in memory only'
  warn(console, rows.length === 0 && Warnings.length === 0 ? [emptyHint] : Warnings)
  if (args.text('format') === 'json') printJson(console, rows, { Time, StepSeconds })
  else {
    const cells = rows.map((row) => historyRow(row, by))
    await printRows(context, cells, { args, columns: historyColumns(by), identifier: 'Name' })
  }
}

function minutesSince(text: string, nowMs: number): number {
  const minutes = (nowMs - Number(toUnixSeconds('since', text, nowMs)) * 1000) / 60_000
  if (minutes > 0 && Math.round(minutes) <= HISTORY_MINUTES_MAX) return Math.round(minutes) || 1
  throw invalidFlag('since', text, 'must be within the last 24 hours, such as "1h" or "24h"')
}

type Sortable = RowSubject & Readonly<Record<'CPUPercent' | 'MemoryBytes', number | Points>>

function sortRows<T extends Sortable>(rows: readonly T[], { order }: View): T[] {
  const amount = (row: T): number => {
    const value = { name: 0, cpu: row.CPUPercent, memory: row.MemoryBytes }[order]
    return typeof value === 'number' ? value : average(value)
  }
  return rows.toSorted((a, b) => {
    return amount(b) - amount(a) || byName(a.Name, b.Name) || byName(a.Node ?? '', b.Node ?? '')
  })
}

function printJson(console: Console, rows: readonly object[], common: object): void {
  for (const row of rows) console.write(`${JSON.stringify({ ...common, ...row })}\n`)
}

function warn(console: Console, warnings: readonly string[]): void {
  for (const warning of warnings) console.writeError(`WARNING: ${warning}\n`)
}

/** Returns the flag's value, which may be in the plural. The first choice is the default. */
function choice<T extends string>(args: Arguments, flag: string, choices: readonly T[]): T {
  const text = args.text(flag)
  const word = text?.trim().toLowerCase().replace(/s$/, '')
  const found = choices.find((name) => word === undefined || name === word)
  if (found !== undefined) return found
  throw invalidFlag(flag, text ?? '', `must be one of ${choices.join(', ')}`)
}
