/** `skein volume create`, `inspect`, `ls`, `prune` and `rm`, which manage node-local volumes. */
import { printWarnings } from './print-warnings.ts'
import { lookalikeWarnings } from '../../base/suggestions.ts'
import { FILTER_FLAG, FORMAT_FLAG, QUIET_FLAG } from '../parser/command.ts'
import type { Command, CommandContext } from '../parser/command.ts'
import { parseFilters } from '../flags/filters.ts'
import { agoText, byName, labelsText, sizeText } from '../output/human.ts'
import { parsePairs } from '../flags/service-parts.ts'
import { SwarmApi, filterQuery } from '../../client/swarm-api.ts'
import { printRows, type Row } from '../output/table.ts'
import { runForEach } from './run-for-each.ts'
import { INSPECT_FLAGS, inspectAll } from './inspect.ts'
import { PRUNE_FLAGS } from './prune-flags.ts'
import { NODE_FLAG, volumePath } from './volume-nodes.ts'
import type { ListedVolumeJson } from '../../api/volumes/location-json.ts'
import type { Arguments } from '../parser/arguments.ts'

export const create: Command = {
  usage: '[OPTIONS] [VOLUME]',
  short: 'Create a volume on this node',
  minimum: 0,
  maximum: 1,
  flags: [
    { name: 'driver', short: 'd', kind: 'string', help: 'Volume driver name (default "local")' },
    { name: 'label', kind: 'list', help: 'Set metadata for a volume' },
    {
      name: 'opt',
      short: 'o',
      kind: 'list',
      help: 'Set driver specific options (e.g. type=nfs, device=:/share, o=addr=HOST,rw)',
    },
  ],
  async run(context, args) {
    const [Name] = args.positionals
    const api = new SwarmApi(context.client)
    // Docker's response has no field for warnings.
    const names = Name === undefined ? [] : (await api.volumes()).map((volume) => volume.Name)
    const { Name: name } = await api.createVolume({
      ...(Name === undefined ? {} : { Name }),
      Driver: args.text('driver') ?? 'local',
      DriverOpts: parsePairs(args.list('opt')),
      Labels: parsePairs(args.list('label')),
    })
    printWarnings(context, { Warnings: lookalikeWarnings('volume', name, names) })
    context.console.write(`${name}\n`)
    return 0
  },
}

export const inspect: Command = {
  usage: '[OPTIONS] VOLUME [VOLUME...]',
  short: 'Display detailed information on one or more volumes',
  minimum: 1,
  flags: [...INSPECT_FLAGS, NODE_FLAG],
  run: (context, args) => {
    const load = (name: string): Promise<unknown> =>
      context.client.get(volumePath(args.text('node'), name))
    return inspectAll(context, args, { load })
  },
}

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List volumes on this node or on all nodes',
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'all-nodes',
      kind: 'boolean',
      help: 'List the volumes of all nodes, with their users, sizes and copies (managers only)',
    },
    FILTER_FLAG,
    FORMAT_FLAG,
    { ...QUIET_FLAG, help: 'Only display volume names' },
  ],
  async run(context, args) {
    if (args.flag('all-nodes')) return await listOnAllNodes(context, args)
    const volumes = await new SwarmApi(context.client).volumes(filterQuery(parseFilters(args)))
    const rows = volumes
      .toSorted((a, b) => byName(a.Name, b.Name))
      .map(({ Name, Driver, Scope, Mountpoint, Labels, Status }) => {
        const time = Status?.CopiedAt
        const copy = time !== undefined && { Status: `copy, made ${agoText(time, context.now())}` }
        return { Name, Driver, Scope, Mountpoint, Labels: labelsText(Labels), ...copy }
      })
    const hasCopies = rows.some((row) => 'Status' in row)
    const unavailableFields = {
      Links: 'N/A',
      Size: 'N/A',
      Availability: 'N/A',
      Group: 'N/A',
    }
    await printRows(context, rows, {
      args,
      extraFields: rows.map(({ Status = 'N/A' }) => ({ ...unavailableFields, Status })),
      identifier: 'Name',
      columns: [
        ['DRIVER', 'Driver'],
        ['VOLUME NAME', 'Name'],
        ...(hasCopies ? [['STATUS', 'Status'] as const] : []),
      ],
    })
    return 0
  },
}

export const prune: Command = {
  usage: '[OPTIONS]',
  short: 'Remove unused volumes on this node',
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'all',
      short: 'a',
      kind: 'boolean',
      help: 'Remove all unused volumes, not just anonymous ones',
    },
    ...PRUNE_FLAGS,
  ],
  async run({ client, console }, args) {
    const filters = { ...parseFilters(args), ...(args.flag('all') ? { all: ['true'] } : {}) }
    const { removed, freedBytes } = await new SwarmApi(client).pruneVolumes(filterQuery(filters))
    if (removed.length > 0) console.write(`Deleted Volumes:\n${removed.join('\n')}\n\n`)
    console.write(`Total reclaimed space: ${sizeText(freedBytes)}\n`)
    return 0
  },
}

export const remove: Command = {
  usage: '[OPTIONS] VOLUME [VOLUME...]',
  short: 'Remove one or more volumes and their contents',
  minimum: 1,
  flags: [
    {
      name: 'force',
      short: 'f',
      kind: 'boolean',
      help: 'Do not report an error if a volume does not exist',
    },
    NODE_FLAG,
  ],
  run: (context, args) => {
    const query = args.flag('force') ? { force: '1' } : {}
    return runForEach(context, args.positionals, async (name) => {
      await context.client.call('DELETE', volumePath(args.text('node'), name), { query })
      return name
    })
  },
}

/** `skein volume ls --all-nodes` */
async function listOnAllNodes(context: CommandContext, args: Arguments): Promise<number> {
  const printsNames = args.flag('quiet') && args.text('format')?.includes('{{') !== true
  const query = { ...filterQuery(parseFilters(args)), size: printsNames ? undefined : '1' }
  const { Volumes, Warnings } = await context.client.request('GET /skein/volumes', { query })
  const listed = printsNames ? new Map(Volumes.map((v) => [v.Name, v])).values().toArray() : Volumes
  await printRows(
    context,
    listed.map((volume) => toRow(volume, context.now())),
    {
      args,
      identifier: 'Name',
      columns: [
        ['VOLUME NAME', 'Name'],
        ['NODE', 'Node'],
        ['STATUS', 'Status'],
        ['USED BY', 'Users'],
        ['SIZE', 'Size'],
        ['COPIES', 'Copies'],
      ],
    },
  )
  for (const warning of Warnings) context.console.writeError(`warning: ${warning}\n`)
  return 0
}

function toRow(volume: ListedVolumeJson, nowMs: number): Row {
  const { Name, Node, NodeID, Role, Presence, TakenAt = '', SizeBytes } = volume
  const copies = volume.Copies.map((copy) => {
    const state = copy.NodeState === 'up' ? '' : ', node down'
    return `${copy.Node} (${agoText(copy.TakenAt ?? '', nowMs)}${state})`
  })
  return {
    Name,
    Node,
    NodeID,
    Driver: 'local',
    Role,
    Presence,
    Status: statusText(volume, nowMs),
    TakenAt,
    Users: volume.Users.join(', '),
    Size: SizeBytes === undefined ? 'N/A' : sizeText(SizeBytes),
    Copies: copies.join(', '),
    Labels: labelsText(volume.Labels),
  }
}

function statusText(volume: ListedVolumeJson, nowMs: number): string {
  const { Role, TakenAt, Presence, NodeState } = volume
  if (Presence === 'missing') return 'missing'
  const text = TakenAt === undefined ? Role : `${Role}, made ${agoText(TakenAt, nowMs)}`
  if (Presence === 'present') return text
  return `${text} (last known; ${NodeState === 'up' ? 'no response' : `node ${NodeState}`})`
}
