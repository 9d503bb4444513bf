/** `skein audit` prints the audit log. */
import { changeText } from '../../../api/swarm/audit-text.ts'
import type { AuditEventJson } from '../../../api/swarm/audit-text.ts'
import { FILTER_FLAG, FORMAT_FLAG } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { parseFilters } from '../../flags/filters.ts'
import { TIMESTAMP_EXAMPLES, toUnixSeconds } from '../../flags/timestamp.ts'
import { filterQuery } from '../../../client/swarm-api.ts'
import { printRows } from '../../output/table.ts'

export const audit: Command = {
  usage: '[OPTIONS]',
  short: 'Show the audit log: who changed what, from which node and with which command',
  minimum: 0,
  maximum: 0,
  flags: [
    { ...FILTER_FLAG, help: 'Filter output by user=, node=, command=, type= or name=' },
    FORMAT_FLAG,
    { name: 'json', kind: 'boolean', help: 'Print one JSON object per line' },
    { name: 'since', kind: 'string', help: `Show changes since timestamp ${TIMESTAMP_EXAMPLES}` },
    { name: 'until', kind: 'string', help: `Show changes before timestamp ${TIMESTAMP_EXAMPLES}` },
    {
      name: 'tail',
      short: 'n',
      kind: 'uint',
      help: 'Number of changes to show from the end of the log',
    },
  ],
  async run(context, args) {
    const { client, console } = context
    const nowMs = context.now()
    const timestampFlag = (name: string): string | undefined => {
      const text = args.text(name)
      return text === undefined ? undefined : toUnixSeconds(name, text, nowMs)
    }
    const events = (await client.get('/skein/audit', {
      ...filterQuery(parseFilters(args)),
      since: timestampFlag('since'),
      until: timestampFlag('until'),
      tail: args.number('tail', 'uint')?.toString(),
    })) as readonly AuditEventJson[]
    if (args.text('format') === 'json') {
      for (const event of events) console.write(`${JSON.stringify(event)}\n`)
      return 0
    }
    const rows = events.map((event) => ({
      Time: localTime(event.Time),
      User: event.User || '-',
      Node: event.Node || event.NodeID,
      Command: event.Command,
      Change: changeText(event),
    }))
    const columns = ['Time', 'User', 'Node', 'Command', 'Change'] as const
    await printRows(context, rows, {
      args,
      identifier: 'Time',
      columns: columns.map((name) => [name.toUpperCase(), name]),
    })
    return 0
  },
}

/** Formats a time as `2026-01-31 13:05:09` in the local time zone. */
function localTime(time: string): string {
  const date = new Date(time)
  if (Number.isNaN(date.getTime())) return time
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60_000)
  return local.toISOString().slice(0, 19).replace('T', ' ')
}
