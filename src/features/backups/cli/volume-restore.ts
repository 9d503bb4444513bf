/** `skein volume restore` */
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { openInput } from '../../../cli/client/input.ts'
import {
  commandBuilder,
  fetchLocations,
  warnIfLiveElsewhere,
} from '../../../cli/commands/volume-locations.ts'
import { NODE_FLAG, volumeRoute } from '../../../cli/commands/volume-nodes.ts'
import {
  FROM_SITE_FLAG,
  SNAPSHOT_FLAGS,
  fetchSnapshot,
  snapshotOptions,
  usesSnapshot,
} from './snapshots.ts'

export const restore: Command = {
  usage: '[OPTIONS] VOLUME',
  short:
    'Replace the contents of a volume with a snapshot, or a tar archive that may be compressed',
  examples: [
    {
      help: 'Restore an archive on one node',
      line: 'skein volume restore --node node2 -i data.tar shop_data',
    },
    {
      help: 'Restore the newest scheduled backup',
      line: 'skein volume restore --node node2 --snapshot latest shop_data',
    },
  ],
  minimum: 1,
  maximum: 1,
  flags: [
    { name: 'input', short: 'i', kind: 'string', help: 'Read from a file, instead of STDIN' },
    NODE_FLAG,
    ...SNAPSHOT_FLAGS,
    FROM_SITE_FLAG,
  ],
  async run(context, args) {
    const { client, console } = context
    const [name = ''] = args.positionals
    const input = args.text('input')
    const source = usesSnapshot(args, input) ? undefined : await openInput('restore', input)
    const node = args.text('node') ?? (source ? undefined : await findLiveNode(context, name))
    const options = source ? (input ? ['-i', input] : []) : snapshotOptions(args)
    const commandFor = commandBuilder('restore', [...options, name])
    await warnIfLiveElsewhere(context, { node, name }, commandFor)
    if (source === undefined) {
      await fetchSnapshot(context, args, { name, node })
      console.write(`${name}\n`)
      return 0
    }
    const upload = { parameters: { node: node ?? '', name }, source }
    for await (const { Warnings } of client.lines(`POST ${volumeRoute(node)}/files`, upload)) {
      for (const warning of Warnings) console.writeError(`warning: ${warning}\n`)
    }
    console.write(`${name}\n`)
    return 0
  },
}

/**
 * Returns the ID of the one other node that has the live volume, if this node can reach it. Only a
 * snapshot is restored there without `--node`, because that keeps the data that it replaces.
 */
async function findLiveNode(
  { client, console }: CommandContext,
  name: string,
): Promise<string | undefined> {
  const { own, live = [], IsManager } = (await fetchLocations(client, undefined, name)) ?? {}
  const [only] = live
  if (IsManager !== true || own?.Role === 'live' || own?.Role === 'standalone') return undefined
  if (live.length > 1 || only?.NodeState !== 'up') return undefined
  console.writeError(`Restoring the live volume on node ${only.Node}\n`)
  return only.NodeID
}
