/** `skein system df` */
import { sizeText } from '../../output/human.ts'
import { printRows, type Row } from '../../output/table.ts'
import { FORMAT_FLAG, type Command } from '../../parser/command.ts'
import { printDetails } from './disk-usage-details.ts'
import type { DiskUsageJson } from '../../../api/system/disk-usage.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'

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
}

export const diskUsage: Command = {
  usage: '[OPTIONS]',
  short: 'Show the disk usage of this node',
  minimum: 0,
  maximum: 0,
  flags: [
    FORMAT_FLAG,
    {
      name: 'verbose',
      short: 'v',
      kind: 'boolean',
      help: 'Show the size of each image, container, volume and cache entry',
    },
  ],
  async run(context, args) {
    const usage = await new SwarmApi(context.client).diskUsage()
    if (args.flag('verbose')) await printDetails(context, args, usage)
    else await printRows(context, usageRows(usage), { args, identifier: 'Type', columns: COLUMNS })
    return 0
  },
}

function usageRows(usage: DiskUsageJson): Row[] {
  // Removing an image frees only the layers that no other image shares.
  const images = (usage.Images ?? []).map(({ Size, SharedSize, Containers }) => ({
    sizeBytes: Size - SharedSize,
    isActive: Containers > 0,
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
  const unused = items.filter(({ isActive }) => !isActive)
  const unusedBytes = unused.length === items.length ? sizeBytes : totalBytes(unused)
  const share = sizeBytes === 0 ? '' : ` (${Math.floor((100 * unusedBytes) / sizeBytes)}%)`
  return {
    Active: String(items.length - unused.length),
    Reclaimable: sizeText(unusedBytes) + share,
    Size: sizeText(sizeBytes),
    TotalCount: String(items.length),
    Type: type,
  }
}

function totalBytes(items: readonly Item[]): number {
  return items.reduce((total, { sizeBytes }) => total + Math.max(0, sizeBytes), 0)
}
