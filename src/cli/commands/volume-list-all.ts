/** `skein volume ls --all-nodes` */
import type { ListedVolumeJson, VolumeListJson } from '../../api/volumes/location-json.ts'
import { filterQuery } from '../../client/swarm-api.ts'
import { parseFilters } from '../flags/filters.ts'
import { agoText, labelsText, sizeText } from '../output/human.ts'
import { printRows, type Row } from '../output/table.ts'
import type { Arguments } from '../parser/arguments.ts'
import type { CommandContext } from '../parser/command.ts'

export async function listOnAllNodes(context: CommandContext, args: Arguments): Promise<number> {
  const printsNames = args.flag('quiet') && args.text('format')?.includes('{{') !== true
  const query = { ...filterQuery(parseFilters(args)), size: printsNames ? undefined : '1' }
  const { Volumes, Warnings } = (await context.client.get(
    '/skein/volumes',
    query,
  )) as VolumeListJson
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
