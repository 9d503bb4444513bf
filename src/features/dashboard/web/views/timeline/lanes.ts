/** Arranges the timeline for drawing: a lane for each subject, with problems as spans. */
import type { Problem } from '../../../../../api/problems/problem.ts'
import { byName } from '../../../../../base/wording.ts'
import { NO_LONGER_APPLIES, type TimelineEntryJson } from '../../../../timeline/api-types.ts'
import { problemHeadline } from '../../swarm/problem-text.ts'
import { needsAttention, problemTone, type Tone } from '../../swarm/states.ts'
import type { TimeSpan } from '../../charts/usage-series.ts'

/** Positions are percentages of the period. A single event ends where it starts. */
export interface Mark {
  readonly start: number
  readonly end: number
  readonly tone: Tone
  readonly text: string
}

export interface Lane {
  readonly id: string
  readonly name: string
  readonly events: readonly Mark[]
  /** The problems, in as many rows as it takes to keep them from overlapping. */
  readonly rows: readonly (readonly Mark[])[]
}

interface Item extends Mark {
  readonly id: string
  readonly name: string
  readonly isProblem: boolean
}

const TONES = { info: 'busy', warning: 'warning', critical: 'bad' } as const

/** Critical marks come last, so that they are drawn on top. */
const TONE_ORDER: readonly Tone[] = ['busy', 'warning', 'bad']

export function toneOf({ Kind, Severity, Message }: TimelineEntryJson): Tone {
  if (Kind !== 'problem-ended') return TONES[Severity]
  return Message.includes(NO_LONGER_APPLIES) ? 'idle' : 'good'
}

export function positionOf(timeMs: number, { fromMs, toMs }: TimeSpan): number {
  return Math.min(100, Math.max(0, (100 * (timeMs - fromMs)) / (toMs - fromMs)))
}

/**
 * Returns the lanes, those with the most severe marks first. A problem that began before the period
 * and still lasts has no entry in it, so it is taken from `current`.
 */
export function lanesOf(
  entries: readonly TimelineEntryJson[],
  current: readonly Problem[],
  period: TimeSpan,
): Lane[] {
  const ids = new Set(entries.map(({ ID }) => ID))
  const recorded = entries
    .filter(({ BeganID }) => BeganID === undefined || !ids.has(BeganID))
    .map((entry) => entryItem(entry, period))
  const open = entries.filter(
    ({ Kind, EndedAt }) => Kind === 'problem-began' && EndedAt === undefined,
  )
  const lasting = current
    .filter(needsAttention)
    .filter(
      ({ Kind, SubjectID }) =>
        !open.some((entry) => entry.Problem === Kind && entry.SubjectID === SubjectID),
    )
    .map((problem) => problemItem(problem, period))
  return [...Map.groupBy([...recorded, ...lasting], ({ id }) => id)]
    .map(([id, items]) => ({ id, name: items.at(-1)?.name ?? id, items }))
    .toSorted((a, b) => severity(b.items) - severity(a.items) || byName(a.name, b.name))
    .map(({ id, name, items }) => ({
      id,
      name,
      events: items
        .filter(({ isProblem }) => !isProblem)
        .toSorted((a, b) => TONE_ORDER.indexOf(a.tone) - TONE_ORDER.indexOf(b.tone)),
      rows: intoRows(items.filter(({ isProblem }) => isProblem)),
    }))
}

function severity(items: readonly Item[]): number {
  return items.reduce((worst, { tone }) => Math.max(worst, TONE_ORDER.indexOf(tone)), 0)
}

function entryItem(entry: TimelineEntryJson, period: TimeSpan): Item {
  const { Kind, Time, BeganAt = Time, EndedAt } = entry
  const at = (time: string): number => positionOf(Date.parse(time), period)
  const isOpen = Kind === 'problem-began' && EndedAt === undefined
  return {
    id: entry.SubjectID,
    name: entry.Subject,
    isProblem: entry.Problem !== undefined,
    start: at(BeganAt),
    end: isOpen ? 100 : at(EndedAt ?? Time),
    tone: TONES[entry.Severity],
    text: `${new Date(Time).toLocaleString()}: ${entry.Message}`,
  }
}

function problemItem(problem: Problem, period: TimeSpan): Item {
  return {
    id: problem.SubjectID,
    name: problem.Subject,
    isProblem: true,
    start: problem.Since === undefined ? 100 : positionOf(Date.parse(problem.Since), period),
    end: 100,
    tone: problemTone(problem),
    text: problemHeadline(problem),
  }
}

function intoRows(spans: readonly Mark[]): Mark[][] {
  const rows: Mark[][] = []
  for (const span of spans.toSorted((a, b) => a.start - b.start)) {
    const row = rows.find((marks) => (marks.at(-1)?.end ?? 0) < span.start)
    if (row === undefined) rows.push([span])
    else row.push(span)
  }
  return rows
}

/** Returns the times in the period that are multiples of `stepMs` in the browser's time zone. */
export function ticksOf({ fromMs, toMs }: TimeSpan, stepMs: number): number[] {
  const offsetMs = new Date(toMs).getTimezoneOffset() * 60_000
  const firstMs = Math.ceil((fromMs - offsetMs) / stepMs) * stepMs + offsetMs
  const length = Math.floor((toMs - firstMs) / stepMs) + 1
  return Array.from({ length }, (_, index) => firstMs + index * stepMs)
}
