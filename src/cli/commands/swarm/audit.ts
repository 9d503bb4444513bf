/** `skein audit` prints the audit log. */
import { Readable } from 'node:stream'
import { changeText, type AuditEventJson } from '../../../api/swarm/audit-text.ts'
import { hasErrno } from '../../../base/errors.ts'
import { printableLine } from '../../../base/printable.ts'
import { ApiError, readJsonLines, type Query } from '../../../client/connection.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, FILTER_FLAG, FORMAT_FLAG } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { parseFilters } from '../../flags/filters.ts'
import { TIMESTAMP_EXAMPLES, toUnixSeconds } from '../../flags/timestamp.ts'
import { filterQuery } from '../../../client/swarm-api.ts'
import { localDateTime } from '../../output/local-time.ts'
import { isTable, printRows, type Row } from '../../output/table.ts'

export const audit: Command = {
  usage: '[OPTIONS]',
  short: 'Show the audit log: who changed what, and what the policy refused',
  examples: [
    {
      help: 'See who changed a service in the last day',
      line: 'skein audit --since 24h --filter name=web',
    },
  ],
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'after',
      kind: 'uint',
      value: 'index',
      help: 'Show the events after the one with this index, and report any that are no longer kept',
    },
    { ...FILTER_FLAG, help: 'Filter output by user=, node=, command=, type=, name= or rule=' },
    { name: 'follow', kind: 'boolean', help: 'Keep printing events as they are recorded' },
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
    const nowMs = context.now()
    const timestampFlag = (name: string): string | undefined => {
      const text = args.text(name)
      return text === undefined ? undefined : toUnixSeconds(name, text, nowMs)
    }
    const query = {
      ...filterQuery(parseFilters(args)),
      since: timestampFlag('since'),
      until: timestampFlag('until'),
      tail: args.number('tail', 'uint')?.toString(),
      after: args.number('after', 'uint')?.toString(),
    }
    assertCompatible(args)
    if (args.flag('follow')) return await follow(context, args, query)
    const events =
      query.after === undefined
        ? await context.client.request('GET /skein/audit', { query })
        : ((await Readable.from(readStream(context, query)).toArray()) as AuditEventJson[])
    await printEvents(context, args, events)
    return 0
  },
}

function assertCompatible(args: Arguments): void {
  const conflict =
    (args.flag('follow') && args.text('until') !== undefined && '--follow and --until') ||
    (args.text('after') !== undefined && args.text('tail') !== undefined && '--after and --tail')
  if (conflict === false) return
  throw new CommandError(`${conflict} cannot be used together`, { showUsage: true })
}

/** Prints events as they are recorded. Ctrl-C ends the command; anything else is an error. */
async function follow(context: CommandContext, args: Arguments, query: Query): Promise<never> {
  const format = args.text('format')?.trim() ?? ''
  if (format !== '' && format !== 'json' && (isTable(args) || !format.includes('{{'))) {
    throw new CommandError(
      "--follow prints no table: use --json, or a template such as '{{.Change}}'",
    )
  }
  if (format.includes('{{')) (await import('../../output/template.ts')).checkTemplate(format)
  let last = query['after']?.toString()
  try {
    for await (const event of readStream(context, { ...query, follow: 'true' })) {
      if (format !== '') await printEvents(context, args, [event])
      else context.console.write(`${printableLine(Object.values(rowOf(event)).join('   '))}\n`)
      last = String(event.Index)
      await context.console.drained?.()
    }
  } catch (error) {
    if (!hasErrno(error, 'ECONNRESET')) throw error
  }
  const advice = last === undefined ? '' : `; to continue, use --after ${last}`
  throw new CommandError(
    `the audit stream ended: the daemon stopped, or its node is no longer a manager${advice}`,
  )
}

/** @yields each event, after a warning if it stands for events that were lost */
async function* readStream(
  { client, console }: CommandContext,
  query: Query,
): AsyncGenerator<AuditEventJson> {
  const response = await client
    .stream('GET /skein/audit/stream', { query })
    .catch((error: unknown) => {
      if (!(error instanceof ApiError) || error.status !== 404) throw error
      throw new CommandError(error.message.replace('"skein audit"', '--follow and --after'))
    })
  for await (const event of readJsonLines(response)) {
    if (event.Lost !== undefined) console.writeError(`WARNING: ${changeText(event)}\n`)
    yield event
  }
}

async function printEvents(
  context: CommandContext,
  args: Arguments,
  events: readonly AuditEventJson[],
): Promise<void> {
  if (args.text('format') === 'json') {
    for (const event of events) context.console.write(`${JSON.stringify(event)}\n`)
    return
  }
  const columns = ['Time', 'User', 'Node', 'Command', 'Change'] as const
  await printRows(context, events.map(rowOf), {
    args,
    identifier: 'Time',
    columns: columns.map((name) => [name.toUpperCase(), name]),
    extraFields: events.map(({ Index }) => ({ Index: String(Index) })),
  })
}

function rowOf(event: AuditEventJson): Row {
  return {
    Time: localDateTime(event.Time),
    User: event.User || '-',
    Node: event.Node || event.NodeID || '-',
    Command: event.Command || '-',
    Change: changeText(event),
  }
}
