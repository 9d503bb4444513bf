/** `skein system df` */
import { sizeText } from '../../output/human.ts'
import { printRows, type Row } from '../../output/table.ts'
import { FORMAT_FLAG, type Command, type CommandContext } from '../../parser/command.ts'
import { printDetails } from './disk-usage-details.ts'
import type { DiskUsageJson } from '../../../api/system/disk-usage.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { askEveryNode } from './every-node.ts'

const COLUMNS = [
  ['TYPE', 'Type'],
  ['TOTAL', 'TotalCount'],
  ['ACTIVE', 'Active'],
  ['SIZE', 'Size'],
  ['RECLAIMABLE', 'Reclaimable'],
] as const

/** An image, container, volume or cache entry. */
interface Item {
  readonly sizeBytes: number
  readonly isActive: boolean
  /** Whether a prune would keep it although it is not active. */
  readonly isHeld?: boolean
}

export const diskUsage: Command = {
  usage: '[OPTIONS]',
  short: 'Show the disk usage of this node or of all nodes',
  minimum: 0,
  maximum: 0,
  flags: [
    { name: 'all-nodes', kind: 'boolean', help: 'Show the usage of every node (managers only)' },
    FORMAT_FLAG,
    {
      name: 'verbose',
      short: 'v',
      kind: 'boolean',
      help: 'Show the size of each image, container, volume and cache entry',
    },
  ],
  async run(context, args) {
    if (args.flag('all-nodes')) return await printAllNodes(context, args)
    const usage = await new SwarmApi(context.client).diskUsage()
    if (args.flag('verbose')) await printDetails(context, args, usage)
    else await printRows(context, usageRows(usage), { args, identifier: 'Type', columns: COLUMNS })
    return 0
  },
}

async function printAllNodes(context: CommandContext, args: Arguments): Promise<number> {
  const { client, console } = context
  const answers = await askEveryNode(context, await new SwarmApi(client).nodes(), (options) =>
    client.request('GET /skein/nodes/{node}/system/df', options),
  )
  if (!args.flag('verbose')) {
    const rows = answers.flatMap(({ node: Node, answer }) =>
      usageRows(answer).map((row) => ({ Node, ...row })),
    )
    await printRows(context, rows, {
      args,
      identifier: 'Type',
      columns: [['NODE', 'Node'], ...COLUMNS],
    })
    return 0
  }
  for (const { node, answer } of answers) {
    if (!args.has('format')) console.write(`Node ${node}:\n\n`)
    await printDetails(context, args, answer, { Node: node })
  }
  return 0
}

function usageRows(usage: DiskUsageJson): Row[] {
  // Removing an image frees only the layers that no other image shares.
  const images = (usage.Images ?? []).map(({ Size, SharedSize, Containers, SkeinRequired }) => ({
    sizeBytes: Size - SharedSize,
    isActive: Containers > 0,
    isHeld: SkeinRequired === true,
  }))
  const containers = (usage.Containers ?? []).map(({ SizeRw = 0, State }) => ({
    sizeBytes: SizeRw,
    isActive: ['running', 'paused', 'restarting'].includes(State),
  }))
  const volumes = (usage.Volumes ?? []).map(({ UsageData }) => ({
    sizeBytes: UsageData?.Size ?? 0,
    isActive: (UsageData?.RefCount ?? 0) > 0,
  }))
  const cache = (usage.BuildCache ?? []).map(({ Size, InUse }) => ({
    sizeBytes: Size,
    isActive: InUse,
  }))
  return [
    usageRow('Images', images, usage.LayersSize),
    usageRow('Containers', containers),
    usageRow('Local Volumes', volumes),
    usageRow('Build Cache', cache),
  ]
}

function usageRow(type: string, items: readonly Item[], sizeBytes = totalBytes(items)): Row {
  const unused = items.filter(({ isActive, isHeld }) => !isActive && isHeld !== true)
  const unusedBytes = unused.length === items.length ? sizeBytes : totalBytes(unused)
  const share = sizeBytes === 0 ? '' : ` (${Math.floor((100 * unusedBytes) / sizeBytes)}%)`
  return {
    Active: String(items.filter(({ isActive }) => isActive).length),
    Reclaimable: sizeText(unusedBytes) + share,
    Size: sizeText(sizeBytes),
    TotalCount: String(items.length),
    Type: type,
  }
}

function totalBytes(items: readonly Item[]): number {
  return items.reduce((total, { sizeBytes }) => total + Math.max(0, sizeBytes), 0)
}
