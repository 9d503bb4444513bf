/**
 * Combines the histories of several nodes. They are aligned at their latest points, so the nodes'
 * wall clocks do not matter, and a point's time is accurate only to one step.
 */
import { SwarmError } from '../../base/errors.ts'
import { mapFigures, mapTotals, roundFigure } from '../../monitoring/usage/figures.ts'
import { FIGURES, RESOLUTIONS } from '../../monitoring/usage/interfaces.ts'
import type {
  Figures,
  HistoryQuery,
  NodeHistory,
  Series,
  Totals,
} from '../../monitoring/usage/interfaces.ts'
import type { NodeResponse, RowSubject, ScopedNode, StatsScope } from './stats-scope.ts'

/** A figure's points, oldest first. A point is null if no node has a sample for it. */
export type Points = readonly (number | null)[]

export type HistoryRow = RowSubject & Totals & Readonly<Record<keyof Figures, Points>>

/** Past resource usage, as lists of points that are `StepSeconds` apart, oldest first. */
export interface StatsHistory {
  /** The time of the last point. */
  readonly Time: string
  readonly StepSeconds: number
  readonly Rows: readonly HistoryRow[]
  readonly Warnings: readonly string[]
}

/** Picks the finest resolution that covers the period. @throws INVALID_ARGUMENT */
export function resolutionFor(text: string): Pick<HistoryQuery, 'stepMinutes' | 'points'> {
  const minutes = /^\d+$/.test(text) ? Number(text) : 0
  const found = RESOLUTIONS.find(({ stepMinutes, points }) => minutes <= stepMinutes * points)
  if (minutes === 0 || found === undefined) {
    const message = `minutes: "${text}" must be from 1 to 1440; nodes keep 24 hours of history`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  return { stepMinutes: found.stepMinutes, points: Math.ceil(minutes / found.stepMinutes) }
}

export function historyRows(
  scope: Pick<StatsScope, 'by' | 'serviceName'>,
  responses: readonly NodeResponse<NodeHistory>[],
): readonly HistoryRow[] {
  const all = responses.flatMap(({ node, value }) => {
    return value.series.flatMap((series) => {
      const subject = subjectOf(scope, node, series)
      return subject === undefined ? [] : [{ ...series, subject }]
    })
  })
  const groups = Map.groupBy(all, ({ subject }) =>
    subject.Type === 'service' ? subject.ID : subject,
  )
  return [...groups.values()].flatMap((group) => {
    const values = group.map((series) => series.values)
    const figures = mapFigures((name) => addPoints(values, name))
    const totals = mapTotals((name) => {
      return Math.round(group.reduce((sum, series) => sum + series.totals[name], 0))
    })
    return group.slice(0, 1).map(({ subject }) => ({ ...subject, ...figures, ...totals }))
  })
}

/** Returns undefined for a service that has been removed. Slots and containers have no ID here. */
function subjectOf(
  scope: Pick<StatsScope, 'by' | 'serviceName'>,
  { id, name: Node }: ScopedNode,
  { serviceId, name }: Series,
): RowSubject | undefined {
  if (scope.by === 'node') return { Type: 'node', ID: id, Name: Node, Node }
  if (serviceId === '') return { Type: 'container', ID: '', Name: name, Node }
  const service = scope.serviceName(serviceId)
  if (service === undefined) return undefined
  return scope.by === 'service'
    ? { Type: 'service', ID: serviceId, Name: service }
    : { Type: 'task', ID: '', Name: name, Node }
}

function addPoints(series: readonly Float32Array[], name: keyof Figures): Points {
  const column = FIGURES.indexOf(name)
  return Array.from({ length: (series[0]?.length ?? 0) / FIGURES.length }, (_, point) => {
    const known = series
      .map((values) => values[point * FIGURES.length + column] ?? Number.NaN)
      .filter((value) => Number.isFinite(value) && value >= 0)
    if (known.length === 0) return null
    return roundFigure(
      name,
      known.reduce((sum, value) => sum + value, 0),
    )
  })
}
