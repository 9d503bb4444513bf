/** The current usage of services, tasks or nodes, from two consecutive readings of each node. */
import { figuresBetween, mapFigures } from '../../monitoring/usage/figures.ts'
import type { Figures, NodeReading } from '../../monitoring/usage/interfaces.ts'
import type { NodeResponse, RowSubject, StatsScope } from './stats-scope.ts'

export interface StatsRow extends RowSubject, Figures {
  /** The number of running containers that the row covers. */
  readonly Containers: number
  /** Absent if a container has no limit. For a node, its total memory. */
  readonly MemoryLimitBytes?: number
  /** Only for a node. */
  readonly CPUs?: number
  readonly DiskUsedBytes?: number
  readonly DiskSizeBytes?: number
}

/** One measurement of resource usage. */
export interface StatsFrame {
  readonly Time: string
  readonly Rows: readonly StatsRow[]
  readonly Warnings: readonly string[]
}

interface Readings {
  /** By node ID. */
  readonly before: ReadonlyMap<string, NodeReading>
  readonly after: readonly NodeResponse<NodeReading>[]
}

export function statsRows(
  scope: Pick<StatsScope, 'by' | 'serviceName'>,
  { before, after }: Readings,
): readonly StatsRow[] {
  if (scope.by === 'node') return after.flatMap((now) => nodeRow(before.get(now.node.id), now))
  const containers = after.flatMap((now) => containerRows(before.get(now.node.id), now))
  if (scope.by === 'task') return containers.map(({ row }) => row)
  return [...Map.groupBy(containers, ({ serviceId }) => serviceId)].flatMap(([ID, group]) => {
    const rows = group.map(({ row }) => row)
    if (ID === '') return rows
    const Name = scope.serviceName(ID)
    return Name === undefined ? [] : [{ Type: 'service' as const, ID, Name, ...total(rows) }]
  })
}

function nodeRow(
  before: NodeReading | undefined,
  { node, value: { atMs, host, containers } }: NodeResponse<NodeReading>,
): StatsRow[] {
  if (host === undefined) return []
  const row: StatsRow = {
    Type: 'node',
    ID: node.id,
    Name: node.name,
    Node: node.name,
    Containers: containers.length,
    ...figuresBetween(before?.host, host, atMs - (before?.atMs ?? atMs)),
    MemoryLimitBytes: host.memoryLimitBytes,
    CPUs: host.processors,
    DiskUsedBytes: host.diskUsedBytes,
    DiskSizeBytes: host.diskSizeBytes,
  }
  return [row]
}

function containerRows(
  before: NodeReading | undefined,
  { node, value: { atMs, containers } }: NodeResponse<NodeReading>,
): { readonly serviceId: string; readonly row: StatsRow }[] {
  const earlier = new Map(before?.containers.map((container) => [container.id, container]))
  return containers.map((container) => {
    const { id, slot, serviceId, memoryLimitBytes } = container
    const row: StatsRow = {
      Type: serviceId === '' ? 'container' : 'task',
      ID: id,
      Name: slot,
      Node: node.name,
      Containers: 1,
      ...figuresBetween(earlier.get(id), container, atMs - (before?.atMs ?? atMs)),
      ...(memoryLimitBytes === 0 ? {} : { MemoryLimitBytes: memoryLimitBytes }),
    }
    return { serviceId, row }
  })
}

function total(rows: readonly StatsRow[]): Omit<StatsRow, keyof RowSubject> {
  const sum = (name: keyof Figures | 'MemoryLimitBytes'): number =>
    rows.reduce((amount, row) => amount + (row[name] ?? 0), 0)
  const isLimited = rows.every((row) => row.MemoryLimitBytes !== undefined)
  return {
    Containers: rows.length,
    ...mapFigures(sum),
    ...(isLimited ? { MemoryLimitBytes: sum('MemoryLimitBytes') } : {}),
  }
}
