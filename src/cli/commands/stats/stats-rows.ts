/** The columns of `skein stats`, and the formatting of their cells. */
import type { StatsRow } from '../../../api/stats/current-stats.ts'
import type { HistoryRow, Points } from '../../../api/stats/past-stats.ts'
import type { Grouping } from '../../../monitoring/usage/interfaces.ts'
import type { RowSubject } from '../../../api/stats/stats-scope.ts'
import { memoryText, sizeText } from '../../output/human.ts'
import type { Row } from '../../output/table.ts'
import { sum } from '../../../base/numbers.ts'

export type Columns = readonly (readonly [heading: string, field: string])[]

const BARS = '▁▂▃▄▅▆▇█'
const GRAPH_WIDTH = 20

/** A graph is scaled to at least this, so that the noise of an idle service stays flat. */
const CPU_SCALE_MIN_PERCENT = 5

const SUBJECT_COLUMNS: Readonly<Record<Grouping, Columns>> = {
  service: [['SERVICE', 'Name']],
  task: [
    ['TASK', 'Name'],
    ['NODE', 'Node'],
  ],
  node: [['NODE', 'Name']],
}

export function currentColumns(by: Grouping): Columns {
  const when = (grouping: Grouping, ...columns: Columns): Columns =>
    by === grouping ? columns : []
  return [
    ...SUBJECT_COLUMNS[by],
    ...when('service', ['TASKS', 'Containers']),
    ['CPU %', 'CPUPerc'],
    ['MEM USAGE / LIMIT', 'MemUsage'],
    ...when('node', ['DISK USAGE', 'DiskUsage']),
    ['NET IN / OUT', 'NetIO'],
    ['DISK READ / WRITE', 'BlockIO'],
  ]
}

export function currentRow(row: StatsRow, by: Grouping): Row {
  const { CPUs, MemoryBytes, MemoryLimitBytes, DiskUsedBytes = 0, DiskSizeBytes = 0 } = row
  const limit = MemoryLimitBytes === undefined ? '-' : memoryText(MemoryLimitBytes)
  const diskPercent = Math.ceil((100 * DiskUsedBytes) / DiskSizeBytes)
  return {
    ...subjectCells(row, by),
    Containers: String(row.Containers),
    CPUPerc: percentText(row.CPUPercent) + (CPUs === undefined ? '' : ` / ${CPUs * 100}%`),
    MemUsage: `${memoryText(MemoryBytes)} / ${limit}`,
    NetIO: `${sizeText(row.ReceivedBytesPerSecond)}/s / ${sizeText(row.SentBytesPerSecond)}/s`,
    BlockIO: `${sizeText(row.ReadBytesPerSecond)}/s / ${sizeText(row.WrittenBytesPerSecond)}/s`,
    DiskUsage: DiskSizeBytes === 0 ? '' : `${diskPercent}% of ${sizeText(DiskSizeBytes)}`,
  }
}

export function historyColumns(by: Grouping): Columns {
  return [
    ...SUBJECT_COLUMNS[by],
    ['CPU', 'CPUGraph'],
    ['AVG / PEAK', 'CPUPerc'],
    ['MEMORY', 'MemGraph'],
    ['AVG / PEAK', 'MemUsage'],
    ['NET IN / OUT', 'NetIO'],
    ['DISK READ / WRITE', 'BlockIO'],
  ]
}

export function historyRow(row: HistoryRow, by: Grouping): Row {
  const { CPUPercent: cpu, MemoryBytes: memory } = row
  return {
    ...subjectCells(row, by),
    CPUGraph: graph(cpu, Math.max(CPU_SCALE_MIN_PERCENT, peak(cpu))),
    CPUPerc: `${percentText(average(cpu))} / ${percentText(peak(cpu))}`,
    MemGraph: graph(memory, peak(memory)),
    MemUsage: `${memoryText(average(memory))} / ${memoryText(peak(memory))}`,
    NetIO: `${sizeText(row.ReceivedBytes)} / ${sizeText(row.SentBytes)}`,
    BlockIO: `${sizeText(row.ReadBytes)} / ${sizeText(row.WrittenBytes)}`,
  }
}

export function average(points: Points): number {
  const values = known(points)
  return sum(values) / Math.max(1, values.length)
}

function subjectCells({ Type, ID, Name, Node = '' }: RowSubject, by: Grouping): Row {
  const isAmongServices = Type === 'container' && by === 'service'
  return { Type, ID, Name: isAmongServices ? `${Name} (container on ${Node})` : Name, Node }
}

/** Draws the points as bars from zero to `scale`. A bar shows the highest of its points. */
function graph(points: Points, scale: number): string {
  const width = Math.min(GRAPH_WIDTH, points.length)
  const boundary = (bar: number): number => Math.round((bar * points.length) / width)
  const bars = Array.from({ length: width }, (_, bar) => {
    const values = known(points.slice(boundary(bar), boundary(bar + 1)))
    if (values.length === 0) return '·'
    return BARS[Math.round((peak(values) / (scale || 1)) * (BARS.length - 1))]
  })
  return bars.join('')
}

function percentText(percent: number): string {
  return `${percent.toFixed(1)}%`
}

function known(points: Points): readonly number[] {
  return points.filter((point) => point !== null)
}

function peak(points: Points): number {
  return known(points).reduce((highest, value) => Math.max(highest, value), 0)
}
