/** `skein system df --verbose` prints one table for each kind of object, with Docker's columns. */
import { agoText, imageText, shortId, sizeText, truncate } from '../../output/human.ts'
import { tableText, type Row } from '../../output/table.ts'
import type { Arguments } from '../../parser/arguments.ts'
import type { CommandContext } from '../../parser/command.ts'
import { printObject } from '../inspect.ts'
import type { DiskUsageJson } from '../../../api/system/disk-usage.ts'

const COMMAND_LENGTH_MAX = 20

/** The title of each table, and the field under each heading. */
const TABLES = {
  Images: {
    title: 'Images space usage',
    columns: {
      REPOSITORY: 'Repository',
      TAG: 'Tag',
      'IMAGE ID': 'ID',
      CREATED: 'CreatedSince',
      SIZE: 'Size',
      'SHARED SIZE': 'SharedSize',
      'UNIQUE SIZE': 'UniqueSize',
      CONTAINERS: 'Containers',
    },
  },
  Containers: {
    title: 'Containers space usage',
    columns: {
      'CONTAINER ID': 'ID',
      IMAGE: 'Image',
      COMMAND: 'Command',
      'LOCAL VOLUMES': 'LocalVolumes',
      SIZE: 'Size',
      CREATED: 'RunningFor',
      STATUS: 'Status',
      NAMES: 'Names',
    },
  },
  Volumes: {
    title: 'Local Volumes space usage',
    columns: { 'VOLUME NAME': 'Name', LINKS: 'Links', SIZE: 'Size' },
  },
  BuildCache: {
    title: 'Build cache usage',
    columns: {
      'CACHE ID': 'ID',
      'CACHE TYPE': 'CacheType',
      SIZE: 'Size',
      CREATED: 'CreatedSince',
      'LAST USED': 'LastUsedSince',
      USAGE: 'UsageCount',
      SHARED: 'Shared',
    },
  },
} as const

/** With `--format`, prints a single object that has the rows of each table. */
export async function printDetails(
  context: CommandContext,
  args: Arguments,
  usage: DiskUsageJson,
  origin: { readonly Node?: string } = {},
): Promise<void> {
  const nowMs = context.now()
  const rows: Readonly<Record<string, readonly Row[]>> = {
    Images: imageRows(usage, nowMs),
    Containers: containerRows(usage, nowMs),
    Volumes: volumeRows(usage),
    BuildCache: cacheRows(usage, nowMs),
  }
  if (args.text('format') !== 'table' && (await printObject(context, args, { ...origin, ...rows })))
    return
  const tables = Object.entries(TABLES).map(([kind, { title, columns }]) => {
    return `${title}:\n\n${tableText(rows[kind] ?? [], Object.entries(columns))}`
  })
  context.console.write(tables.join('\n'), 'verbatim')
}

function imageRows({ Images }: DiskUsageJson, nowMs: number): Row[] {
  return (Images ?? []).map(({ Id, RepoTags, Created, Size, SharedSize, Containers }) => {
    const [, Repository = '<none>', Tag = '<none>'] = /^(.*):([^:]*)$/.exec(RepoTags[0] ?? '') ?? []
    return {
      Repository,
      Tag,
      ID: shortId(Id),
      CreatedSince: agoText(Created * 1000, nowMs),
      Size: sizeText(Size),
      SharedSize: sizeText(SharedSize),
      UniqueSize: sizeText(Size - SharedSize),
      Containers: String(Containers),
    }
  })
}

function containerRows({ Containers }: DiskUsageJson, nowMs: number): Row[] {
  return (Containers ?? []).map((container) => ({
    ID: shortId(container.Id),
    Image: imageText(container.Image),
    Command: JSON.stringify(truncate(container.Command, COMMAND_LENGTH_MAX)),
    LocalVolumes: String(container.Mounts.filter(({ Type }) => Type === 'volume').length),
    Size: sizeText(container.SizeRw ?? 0),
    RunningFor: agoText(container.Created * 1000, nowMs),
    Status: container.Status,
    Names: container.Names.map((name) => name.replace(/^\//, '')).join(','),
  }))
}

function volumeRows({ Volumes }: DiskUsageJson): Row[] {
  return (Volumes ?? []).map(({ Name, UsageData: usage }) => ({
    Name,
    Links: String(usage?.RefCount ?? 'N/A'),
    Size: usage === undefined || usage.Size < 0 ? 'N/A' : sizeText(usage.Size),
  }))
}

function cacheRows({ BuildCache }: DiskUsageJson, nowMs: number): Row[] {
  return (BuildCache ?? []).map((record) => ({
    ID: shortId(record.ID),
    CacheType: record.Type,
    Size: sizeText(record.Size),
    CreatedSince: agoText(record.CreatedAt, nowMs),
    LastUsedSince: agoText(record.LastUsedAt, nowMs),
    UsageCount: String(record.UsageCount),
    Shared: String(record.Shared),
  }))
}
