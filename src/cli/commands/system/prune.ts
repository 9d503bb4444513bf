/** `skein system prune` */
import type { SystemPruneJson } from '../../../api/api-types.ts'
import { pluralise } from '../../../base/wording.ts'
import { SwarmApi, filterQuery } from '../../../client/swarm-api.ts'
import { promptLine } from '../../client/prompt.ts'
import { sizeText } from '../../output/human.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../../parser/command.ts'
import { parseFilters } from '../../flags/filters.ts'
import { ALL_IMAGES_FLAG, PRUNE_FILTER_FLAG } from '../prune-flags.ts'
import { askEveryNode } from './every-node.ts'

export const prune: Command = {
  usage: '[OPTIONS]',
  short: 'Remove unused data on all nodes, or on this one if it is not a manager',
  minimum: 0,
  maximum: 0,
  flags: [
    ALL_IMAGES_FLAG,
    PRUNE_FILTER_FLAG,
    { name: 'force', short: 'f', kind: 'boolean', help: 'Do not prompt for confirmation' },
    { name: 'volumes', kind: 'boolean', help: 'Also remove unused anonymous volumes' },
  ],
  async run(context, args) {
    const { client, console } = context
    const api = new SwarmApi(client)
    const query = {
      ...filterQuery(parseFilters(args)),
      all: String(args.flag('all')),
      volumes: String(args.flag('volumes')),
    }
    const { Name: node, Swarm: swarm } = await api.info()
    const nodes = swarm.ControlAvailable ? await api.nodes() : undefined
    const scope = nodes
      ? `every node of the swarm (${pluralise(nodes.length, 'node')})`
      : `${node} only`
    if (!args.flag('force')) await confirm(context, args, scope)
    const answers = nodes
      ? await askEveryNode(
          context,
          nodes,
          (options) => client.request('POST /skein/nodes/{node}/prune', { ...options, query }),
          'was not fully pruned',
        )
      : [{ node, answer: await client.request('POST /skein/prune', { query }) }]
    for (const each of answers) console.write(report(each.node, each.answer))
    const partial = answers.filter(({ answer }) => answer.ImagesError !== undefined)
    for (const each of partial)
      console.writeError(
        `warning: node ${each.node} was not fully pruned: ${each.answer.ImagesError}\n`,
      )
    const freedBytes = answers.reduce((sum, { answer }) => sum + answer.SpaceReclaimed, 0)
    console.write(`Total reclaimed space: ${sizeText(freedBytes)}\n`)
    return partial.length > 0 || answers.length < (nodes?.length ?? 1) ? 1 : 0
  },
}

async function confirm(context: CommandContext, args: Arguments, scope: string): Promise<void> {
  const items = [
    'all stopped standalone containers',
    ...(args.flag('volumes') ? ['all anonymous volumes that nothing uses'] : []),
    args.flag('all')
      ? 'all unused images, even the only copy of one that you loaded or built'
      : 'all dangling images',
    'all build cache',
  ]
  const limit = args.has('filter') ? ', as far as they match the filters' : ''
  const list = items.map((item) => `  - ${item}\n`).join('')
  context.console.writeError(`WARNING! On ${scope}, this will remove${limit}:\n${list}`)
  if (!process.stdin.isTTY) throw new CommandError('nothing was removed; add --force to continue')
  const answer = await promptLine(context, 'Are you sure you want to continue? [y/N] ')
  if (!/^y(?:es)?$/i.test(answer)) throw new CommandError('nothing was removed')
}

function report(node: string, pruned: SystemPruneJson): string {
  const lines = [
    `${node}: reclaimed ${sizeText(pruned.SpaceReclaimed)}`,
    ...pruned.ContainersDeleted.map((id) => `deleted container: ${id}`),
    ...pruned.VolumesDeleted.map((name) => `deleted volume: ${name}`),
    ...pruned.ImagesDeleted.map(({ Untagged: name, Deleted: id }) =>
      name === undefined ? `deleted image: ${id}` : `untagged: ${name}`,
    ),
  ]
  return `${lines.join('\n  ')}\n`
}
