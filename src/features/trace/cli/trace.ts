/** `skein trace` prints what the tasks of a service do. Notices go to standard error. */
import { basename } from 'node:path'
import type { TraceEvent, TraceRecord } from '../api-types.ts'
import { hasErrno } from '../../../base/errors.ts'
import { printableLine } from '../../../base/printable.ts'
import { pluralise, shellWord } from '../../../base/wording.ts'
import { shortId } from '../../../cli/output/human.ts'
import { checkTemplate } from '../../../cli/output/template.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import {
  CommandError,
  OBJECT_FORMAT_FLAG,
  type Command,
  type CommandContext,
} from '../../../cli/parser/command.ts'
import { printObject } from '../../../cli/commands/inspect.ts'

type EventRecord = Extract<TraceRecord, { readonly PID: number }>

export const trace: Command = {
  usage: '[OPTIONS] SERVICE|TASK',
  short: 'Stream the programs, connections and OOM kills of a service or task (such as web.1)',
  minimum: 1,
  maximum: 1,
  flags: [OBJECT_FORMAT_FLAG],
  async run(context, args) {
    const [reference = ''] = args.positionals
    if (reference === '') throw new CommandError('give the name or ID of a service or task')
    checkTemplate(args.text('format') ?? '')
    const options = { parameters: { target: reference }, hasOwnConnection: true }
    try {
      for await (const record of context.client.lines('GET /skein/trace/{target}', options)) {
        if ('error' in record) throw new CommandError(record.error)
        await print(context, args, record)
      }
    } catch (error) {
      if (!hasErrno(error, 'ECONNRESET')) throw error
      throw new CommandError('the trace ended: the daemon stopped or the connection was lost')
    }
    context.console.writeError(`The trace is complete: ${reference} has ended or been removed.\n`)
    return 0
  },
}

async function print(context: CommandContext, args: Arguments, record: TraceRecord): Promise<void> {
  if ('PID' in record) {
    if (await printObject(context, args, record)) return
    context.console.write(`${printableLine(eventLine(record))}\n`)
    return
  }
  if (args.text('format') === 'json') await printObject(context, args, record)
  const notice = noticeText(record)
  if (notice !== undefined) context.console.writeError(`${printableLine(notice)}\n`)
}

function eventLine(record: EventRecord): string {
  const time = new Date(record.Time)
  const milliseconds = String(time.getMilliseconds()).padStart(3, '0')
  return [
    `${time.toTimeString().slice(0, 8)}.${milliseconds}`,
    taskLabel(record),
    record.Type.padEnd('connect'.length),
    `${record.Command}[${record.PID}]`,
    eventText(record),
  ].join('  ')
}

function eventText(event: TraceEvent): string {
  if (event.Type === 'oom') return 'killed for lack of memory'
  if (event.Type === 'connect') {
    const host = event.Address.includes(':') ? `[${event.Address}]` : event.Address
    return `${event.Protocol} ${host}:${event.Port}`
  }
  const { Path, Args, Truncated } = event
  // The first argument names another file if this is a script, or if the caller chose so.
  const isSameFile = basename(Args[0] ?? Path) === basename(Path)
  const words = (isSameFile ? [Path, ...Args.slice(1)] : Args).map(quoted)
  if (!isSameFile) words.push(`(file ${quoted(Path)})`)
  if (Truncated) words.push('(truncated)')
  return words.join(' ')
}

/** Quotes a word for a shell, but leaves plain paths alone. */
function quoted(word: string): string {
  return /^[\w./-]+$/.test(word) ? word : shellWord(word)
}

function noticeText(record: Exclude<TraceRecord, EventRecord>): string | undefined {
  switch (record.Type) {
    case 'ready':
      return undefined
    case 'waiting':
      return 'Waiting for a task to start. Press Ctrl-C to stop.'
    case 'attached':
      return `Tracing ${taskLabel(record)}`
    case 'untraceable':
      return `WARNING: cannot trace ${taskLabel(record)}: ${record.Reason}`
    case 'unavailable':
      return `WARNING: cannot trace on node ${record.Node}: ${record.Reason}`
    case 'lost': {
      const count = pluralise(record.Count, 'event')
      return `WARNING: lost ${count} on node ${record.Node}: events occur faster than they can be sent`
    }
    default:
      // A newer daemon may send other types.
      record satisfies never
      return undefined
  }
}

/** Returns the same label as `service logs`: `web.1.0hk2vl8w3c9x@edge-1`. */
function taskLabel({ Task, TaskID, Node }: Pick<EventRecord, 'Task' | 'TaskID' | 'Node'>): string {
  return `${Task.replace(TaskID, shortId(TaskID))}@${Node}`
}
