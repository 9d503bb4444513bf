/** `skein audit`: who changed what. */
import { FILTER_FLAG, FORMAT_FLAG } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { filtersOf } from '../../flags/filters.ts'
import { MOMENT_EXAMPLES, momentText } from '../../flags/timestamp.ts'
import { filterQuery } from '../../client/swarm-api.ts'
import { printRows } from '../../output/table.ts'

interface NoteJson {
  readonly Time: string
  readonly User: string
  readonly NodeID: string
  readonly Node: string
  readonly Command: string
  readonly Changes: readonly {
    readonly Type: string
    readonly ID: string
    readonly Name: string
    readonly Action: string
    readonly Members: readonly string[]
  }[]
  readonly More: number
}

const DONE: Readonly<Record<string, string>> = {
  create: 'created',
  update: 'changed',
  remove: 'removed',
  use: 'used',
}

/** `audit` */
export const audit: Command = {
  usage: '[OPTIONS]',
  short: 'Show who changed what in the swarm, from which node and by which command',
  minimum: 0,
  maximum: 0,
  flags: [
    { ...FILTER_FLAG, help: 'Only changes with user=, node=, command=, type= or name= this value' },
    FORMAT_FLAG,
    { name: 'json', kind: 'boolean', help: 'One JSON object a line' },
    { name: 'since', kind: 'string', help: `Only changes since timestamp ${MOMENT_EXAMPLES}` },
    { name: 'until', kind: 'string', help: `Only changes before timestamp ${MOMENT_EXAMPLES}` },
    { name: 'tail', short: 'n', kind: 'uint', help: 'Only this many changes, the latest' },
  ],
  async run(context, given) {
    const { client, console } = context
    const nowMs = context.now()
    const moment = (name: string): string | undefined => {
      const text = given.text(name)
      return text === undefined ? undefined : momentText(name, text, nowMs)
    }
    const notes = (await client.get('/skein/audit', {
      ...filterQuery(filtersOf(given)),
      since: moment('since'),
      until: moment('until'),
      tail: given.number('tail', 'uint')?.toString(),
    })) as readonly NoteJson[]
    if (given.text('format') === 'json') {
      for (const note of notes) console.write(`${JSON.stringify(note)}\n`)
      return 0
    }
    const rows = notes.map((note) => ({
      Time: localTime(note.Time),
      User: note.User || '-',
      Node: note.Node || note.NodeID,
      Command: note.Command,
      Change: changeText(note),
    }))
    const columns = ['Time', 'User', 'Node', 'Command', 'Change'] as const
    await printRows(context, rows, {
      given,
      identifier: 'Time',
      columns: columns.map((name) => [name.toUpperCase(), name]),
    })
    return 0
  },
}

/** `service web changed (Image, Replicas); 3 more` */
function changeText({ Changes: changes, More: more }: NoteJson): string {
  const texts = changes.map(({ Type, ID, Name, Action, Members }) => {
    const done = Type === 'node' && Action === 'create' ? 'joined' : (DONE[Action] ?? Action)
    const what = `${Type === 'swarm' ? Type : `${Type} ${Name || ID}`} ${done}`
    return Members.length === 0 ? what : `${what} (${Members.join(', ')})`
  })
  return [...texts, ...(more === 0 ? [] : [`${more} more`])].join('; ')
}

/** `2026-01-31 13:05:09` on this machine's clock. */
function localTime(time: string): string {
  const date = new Date(time)
  if (Number.isNaN(date.getTime())) return time
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60_000)
  return local.toISOString().slice(0, 19).replace('T', ' ')
}
