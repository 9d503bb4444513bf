/** `skein service accept-volumes` */
import { parseUint } from '../../../formats/quantity.ts'
import { CommandError, type Command } from '../../../cli/parser/command.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { runForEach } from '../../../cli/commands/run-for-each.ts'
import type { Declared } from '../../../http/skein-routes.ts'

export const acceptVolumes: Command = {
  usage: '[OPTIONS] SERVICE [SERVICE...]',
  short: 'Dismiss notices about volumes, or choose the data that a service continues with',
  minimum: 1,
  flags: [
    { name: 'node', kind: 'string', help: 'Continue with the volumes that are on this node' },
    {
      name: 'slot',
      kind: 'list',
      help: 'Slot that the choice applies to (default: those that are waiting for data)',
    },
    {
      name: 'start-empty',
      kind: 'boolean',
      help: 'Stop waiting for the data and start on empty volumes; no data is deleted',
    },
  ],
  run(context, args) {
    const body = buildChoice(args)
    return runForEach(context, args.positionals, async (reference) => {
      const [service, parameters] = ['POST /skein/services/{id}', { id: reference }] as const
      if (body === undefined)
        await context.client.request(`${service}/accept-volumes`, { parameters })
      else await context.client.request(`${service}/choose-volumes`, { parameters, body })
      return reference
    })
  },
}

/** Returns undefined if the user only dismisses the notices. */
function buildChoice(
  args: Arguments,
): Declared<'POST /skein/services/{id}/choose-volumes', 'request'> | undefined {
  const [node, startsEmpty] = [args.text('node'), args.flag('start-empty')]
  const Slots = args.list('slot').map((value) => {
    const slot = parseUint(value)
    if (slot >= 1) return slot
    throw new CommandError(`--slot "${value}": expected a slot number, such as 1`)
  })
  if (node === '') throw new CommandError('--node needs the name or ID of a node')
  if (node !== undefined && startsEmpty)
    throw new CommandError('--node and --start-empty cannot be combined')
  if (node !== undefined) return { Node: node, Slots }
  if (startsEmpty) return { StartEmpty: true, Slots }
  if (Slots.length > 0) throw new CommandError('--slot needs --node or --start-empty')
  return undefined
}
