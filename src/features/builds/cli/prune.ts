/** `skein builder prune` */
import { BuildApi } from './build-api.ts'
import { filterQuery } from '../../../client/swarm-api.ts'
import { parseFilters } from '../../../cli/flags/filters.ts'
import { sizeText } from '../../../cli/output/human.ts'
import type { Command } from '../../../cli/parser/command.ts'
import { PRUNE_FLAGS } from '../../../cli/commands/prune-flags.ts'

export const prune: Command = {
  usage: '[OPTIONS]',
  short: 'Remove the build cache of this node',
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'all',
      short: 'a',
      kind: 'boolean',
      help: 'Remove the whole cache (Skein always does)',
    },
    ...PRUNE_FLAGS,
  ],
  async run({ client, console }, args) {
    const query = { all: args.flag('all') ? '1' : undefined, ...filterQuery(parseFilters(args)) }
    const { CachesDeleted: ids, SpaceReclaimed } = await new BuildApi(client).pruneCache(query)
    if (ids !== null && ids.length > 0) {
      console.write(`Deleted build cache objects:\n${ids.join('\n')}\n\n`)
    }
    console.write(`Total reclaimed space: ${sizeText(SpaceReclaimed)}\n`)
    return 0
  },
}
