/** `skein node ls` and `skein node inspect` */
import { printableLine } from '../../../base/printable.ts'
import { CommandError, FILTER_FLAG, FORMAT_FLAG, QUIET_FLAG } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { parseFilters } from '../../flags/filters.ts'
import { byName, capitalize } from '../../output/human.ts'
import { nodeText } from '../../output/node-text.ts'
import { SwarmApi, filterQuery } from '../../../client/swarm-api.ts'
import { printRows, type Row } from '../../output/table.ts'
import { INSPECT_FLAGS, PRETTY_FLAG, inspectAll } from '../inspect.ts'
import { printLinks } from './links.ts'
import type { NodeJson } from '../../../api/nodes/node-json.ts'
import type { InfoJson } from '../../../api/system/info-json.ts'
import { nameList } from '../../../base/wording.ts'

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List nodes in the swarm',
  minimum: 0,
  maximum: 0,
  flags: [
    FILTER_FLAG,
    FORMAT_FLAG,
    {
      name: 'links',
      kind: 'boolean',
      help: 'Show links to other nodes: route, latency, retransmissions, MTU and traffic',
    },
    QUIET_FLAG,
  ],
  async run(context, args) {
    if (args.flag('links')) {
      if (args.list('filter').length > 0)
        throw new CommandError('--links cannot be used with --filter')
      await printLinks(context, args)
      return 0
    }
    const api = new SwarmApi(context.client)
    const [nodes, info] = await Promise.all([
      api.nodes(filterQuery(parseFilters(args))),
      args.flag('quiet') ? undefined : api.info(),
    ])
    const sorted = nodes.toSorted((a, b) => byName(a.Description.Hostname, b.Description.Hostname))
    await printRows(
      context,
      sorted.map((node) => nodeRow(node, info)),
      {
        args,
        identifier: 'ID',
        columns: [
          ['ID', (row) => `${row['ID']}${row['Self'] === true ? ' *' : ''}`],
          ['HOSTNAME', 'Hostname'],
          ['STATUS', statusCell(nodes), 'state'],
          ['AVAILABILITY', 'Availability', 'state'],
          ['MANAGER STATUS', 'ManagerStatus', 'state'],
          ['ENGINE VERSION', 'EngineVersion'],
        ],
      },
    )
    if (!args.flag('quiet')) warnOfUnknownNodes(context, sorted)
    if (!args.flag('quiet') && args.text('format') === undefined) {
      for (const { Description, Status } of sorted) {
        if (Status.Refuses === undefined) continue
        const warning = printableLine(`${Description.Hostname} ${Status.Refuses}`)
        context.console.writeError(`WARNING: ${warning}\n`)
      }
    }
    return 0
  },
}

export const inspect: Command = {
  usage: '[OPTIONS] self|NODE [NODE...]',
  short: 'Display detailed information on one or more nodes',
  minimum: 1,
  flags: [...INSPECT_FLAGS, PRETTY_FLAG],
  async run(context, args) {
    const api = new SwarmApi(context.client)
    return inspectAll<NodeJson>(context, args, {
      load: async (reference) => api.node(await api.resolveNodeReference(reference)),
      text: nodeText,
    })
  },
}

/** Only the table shows a node as unknown. Scripts that use `--format` get the stored state. */
export function statusCell(nodes: readonly NodeJson[]): (row: Row) => string {
  const unknown = new Set<unknown>(
    nodes.flatMap(({ ID, SkeinUnknown }) => (SkeinUnknown ? ID : [])),
  )
  return (row) => (unknown.has(row['ID']) ? 'Unknown' : String(row['Status']))
}

function warnOfUnknownNodes({ console }: CommandContext, nodes: readonly NodeJson[]): void {
  const names = nodes.flatMap((node) => (node.SkeinUnknown ? node.Description.Hostname : []))
  if (names.length === 0) return
  console.writeError(
    'WARNING: this list may be out of date, because this node receives no updates from a leader. ' +
      `It cannot reach ${printableLine(nameList(names))}. See: skein status\n`,
  )
}

function nodeRow(node: NodeJson, info: InfoJson | undefined): Row {
  const manager = node.ManagerStatus
  return {
    Availability: capitalize(node.Spec.Availability),
    EngineVersion: node.Description.Engine.EngineVersion,
    Hostname: node.Description.Hostname,
    ID: node.ID,
    ManagerStatus: manager?.Leader === true ? 'Leader' : capitalize(manager?.Reachability ?? ''),
    Self: node.ID === info?.Swarm.NodeID,
    Status: statusText(node),
    TLSStatus: tlsStatusText(node, info),
  }
}

function statusText({ Status: { State, ForeignVersion: incompatibleVersion } }: NodeJson): string {
  return `${capitalize(State)}${incompatibleVersion === undefined ? '' : ' (other mesh version)'}`
}

/**
 * Returns Docker's TLS status, which shows whether the node trusts the swarm's current root key.
 */
function tlsStatusText(node: NodeJson, info: InfoJson | undefined): string {
  const trustRoot = node.Description.TLSInfo.TrustRoot
  if (trustRoot === undefined || info?.Swarm.Cluster === undefined) return 'Unknown'
  return trustRoot === info.Swarm.Cluster.TLSInfo.TrustRoot ? 'Ready' : 'Needs Rotation'
}
