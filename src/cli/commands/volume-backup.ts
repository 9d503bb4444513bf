/** `skein volume backup` */
import type { VolumeLocationJson } from '../../api/volumes/location-json.ts'
import { ApiError } from '../../client/connection.ts'
import { checkedArchive } from '../client/checked-archive.ts'
import { OUTPUT_FLAG, saveArchive } from '../client/save-archive.ts'
import { agoText } from '../output/human.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../parser/command.ts'
import {
  choicesText,
  chooseSource,
  commandBuilder,
  describeRole,
  fetchLocations,
  nodeNames,
  type Locations,
} from './volume-locations.ts'
import { NODE_FLAG, volumePath } from './volume-nodes.ts'

export const backup: Command = {
  usage: '[OPTIONS] VOLUME',
  short: 'Back up a volume to a tar archive (streamed to STDOUT by default)',
  examples: [
    {
      help: 'Save a volume to a file on this machine',
      line: 'skein volume backup -o data.tar shop_data',
    },
    {
      help: 'Compress the copy that one node has',
      line: 'skein volume backup --node node2 shop_data | gzip > data.tar.gz',
    },
  ],
  minimum: 1,
  maximum: 1,
  flags: [
    OUTPUT_FLAG,
    {
      name: 'no-pause',
      kind: 'boolean',
      help: 'Do not pause containers during the backup (the files may be inconsistent)',
    },
    { ...NODE_FLAG, help: 'Node to read the volume from (default: where a service uses it)' },
  ],
  async run(context, args) {
    const [name = ''] = args.positionals
    const node = args.text('node')
    const locations = await fetchLocations(context.client, node, name)
    if (locations === undefined) {
      await save(context, args, node)
      return 0
    }
    const commandFor = commandBuilder('backup', repeatedArguments(args))
    const { own, Locations: all } = locations
    const source = node === undefined ? chooseSource(locations, commandFor, context.now()) : own
    if (source !== undefined) announce(context, locations, source)
    if (source === undefined || source === own) {
      const changed = agoText(await save(context, args, node), context.now())
      if (own?.Role === 'abandoned' || own?.Role === 'unused') {
        context.console.writeError(
          `warning: the saved data last changed ${changed.toLowerCase()}\n`,
        )
      }
      return 0
    }
    await save(context, args, source.NodeID).catch((error: unknown) => {
      if (!(error instanceof ApiError)) throw error
      const others = all.filter((location) => location !== source)
      throw remoteError(error, source, choicesText(others, commandFor, context.now()))
    })
    return 0
  },
}

/** Saves the volume of a node, or the local one. Returns the time of its newest file. */
async function save(
  { client, console }: CommandContext,
  args: Arguments,
  node: string | undefined,
): Promise<number> {
  const query = args.flag('no-pause') ? {} : { pause: '1' }
  const files = client.download(volumePath(node, args.positionals[0] ?? '', 'files'), query)
  let newestMs = 0
  const archive = checkedArchive(files, (timeMs) => {
    newestMs = Math.max(newestMs, timeMs)
  })
  await saveArchive(console, args.text('output'), archive)
  return newestMs
}

/** Returns the arguments other than `--node`, for the commands that an error suggests. */
function repeatedArguments(args: Arguments): string[] {
  const output = args.text('output')
  return [
    ...(args.flag('no-pause') ? ['--no-pause'] : []),
    ...(output === undefined ? [] : ['-o', output]),
    ...args.positionals,
  ]
}

/** Says which volume is saved, and which are not. A plain local volume needs no explanation. */
function announce(
  context: CommandContext,
  { own, live, IsCurrent, Locations: all }: Locations,
  source: VolumeLocationJson,
): void {
  const { console } = context
  const warn = (text: string): void => console.writeError(`warning: ${text}\n`)
  const { Name, Node, Role, TakenAt } = source
  const isPlain = Role === 'standalone' && live.length === 0
  // A node without a name cannot read its replica, and so cannot tell whether a volume is plain.
  if (!IsCurrent && (!isPlain || Node === '')) {
    warn('the node is out of touch with the swarm, so the volume may have moved')
  }
  if (isPlain) return
  console.writeError(`Backing up volume ${Name}${Node === '' ? '' : ` from node ${Node}`}\n`)
  const others = live.filter((location) => location !== source)
  if (Role !== 'live' || TakenAt !== undefined) {
    const rest = others.length === 0 ? '' : `; the live volume is on ${nodeNames(others)}`
    warn(`this is ${describeRole(source, context.now())}${rest}`)
  } else if (others.length > 0) {
    warn(`this backup leaves out the live volume of the same name on ${nodeNames(others)}`)
  }
  if (Role === 'live') for (const text of omissions(all, own)) warn(text)
}

/** Names other data that the user may expect in a backup of the live volume. */
function omissions(all: readonly VolumeLocationJson[], own: Locations['own']): string[] {
  return all.flatMap((location) => {
    const { Name, Node, Role } = location
    const advice = `to save that, add --node ${Node}`
    if (Role === 'abandoned') {
      return `the service continued without its earlier data on node ${Node}; ${advice}`
    }
    return Role === 'unused' && location === own
      ? `this node has another volume ${Name}; ${advice}`
      : []
  })
}

function remoteError(error: ApiError, { Node }: VolumeLocationJson, choices: string): CommandError {
  const advice = error.status === 501 ? `, or run the command on ${Node}` : ''
  const subject = `cannot back up the live volume on node ${Node}`
  return new CommandError(`${subject}: ${error.message}${advice}${choices}`)
}
