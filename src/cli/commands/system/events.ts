/** `skein events` prints changes in the swarm and on this node as they happen. */
import type { DockerEvent } from '../../../api/system/event-json.ts'
import { hasErrno } from '../../../base/errors.ts'
import { printableLine } from '../../../base/printable.ts'
import { readJsonLines } from '../../../client/connection.ts'
import { filterQuery } from '../../../client/swarm-api.ts'
import { parseFilters } from '../../flags/filters.ts'
import { TIMESTAMP_EXAMPLES, toUnixSeconds } from '../../flags/timestamp.ts'
import { checkTemplate } from '../../output/template.ts'
import { CommandError, FILTER_FLAG, OBJECT_FORMAT_FLAG } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { printObject } from '../inspect.ts'

export const events: Command = {
  usage: '[OPTIONS]',
  short: 'Stream events from the swarm and this node',
  examples: [
    { help: 'Follow the changes to services', line: 'skein events --filter type=service' },
  ],
  minimum: 0,
  maximum: 0,
  flags: [
    FILTER_FLAG,
    OBJECT_FORMAT_FLAG,
    { name: 'since', kind: 'string', help: `Show events since timestamp ${TIMESTAMP_EXAMPLES}` },
    { name: 'until', kind: 'string', help: `Stop at timestamp ${TIMESTAMP_EXAMPLES}` },
  ],
  async run(context, args) {
    const [since, until] = ['since', 'until'].map((flag) => {
      const text = args.text(flag)
      return text === undefined ? undefined : toUnixSeconds(flag, text, context.now())
    })
    checkTemplate(args.text('format') ?? '')
    const query = { since, until, ...filterQuery(parseFilters(args)) }
    const response = await context.client.open('GET', '/events', { query })
    try {
      for await (const event of readJsonLines(response)) {
        if (await printObject(context, args, event)) continue
        context.console.write(`${printableLine(eventText(event as DockerEvent))}\n`)
      }
      if (until !== undefined) return 0
    } catch (error) {
      if (!hasErrno(error, 'ECONNRESET')) throw error
    }
    throw new CommandError('the event stream ended: the daemon stopped or the connection was lost')
  },
}

/** Formats an event as Docker does: `TIME container start ID (image=web:1, name=web)`. */
function eventText({ Type, Action, Actor, timeNano }: DockerEvent): string {
  const attributes = Object.entries(Actor.Attributes)
    .toSorted(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, value]) => `${name}=${value}`)
  const suffix = attributes.length === 0 ? '' : ` (${attributes.join(', ')})`
  return `${localTimeText(Math.round(timeNano / 1e3))} ${Type} ${Action} ${Actor.ID}${suffix}`
}

/** Formats a time in the local zone, with nine decimals: `2025-01-05T00:35:58.859000000+08:00`. */
function localTimeText(wallUs: number): string {
  const wallMs = Math.floor(wallUs / 1000)
  const microseconds = String(wallUs % 1000).padStart(3, '0')
  const offsetMs = -new Date(wallMs).getTimezoneOffset() * 60_000
  const offset = new Date(Math.abs(offsetMs)).toISOString().slice(11, 16)
  const zone = offsetMs === 0 ? 'Z' : `${offsetMs < 0 ? '-' : '+'}${offset}`
  return new Date(wallMs + offsetMs).toISOString().replace('Z', `${microseconds}000${zone}`)
}
