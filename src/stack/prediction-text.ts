/** Formats the result of a dry run as text, whose length does not grow with the replica count. */
import type {
  ObjectChangeJson,
  PredictionJson,
  ServiceChangeJson,
  TaskChangeJson,
} from '../api/dry-run/prediction-json.ts'
import type { FieldChange } from '../api/dry-run/spec-changes.ts'
import { printableLine } from '../base/printable.ts'
import { byName, truncate } from '../base/wording.ts'
import { formatGoDuration } from '../formats/quantity.ts'
import { memoryText } from '../formats/size-text.ts'

/** The key of the objects as the text shows them. It is a symbol, so that JSON leaves it out. */
export const READABLE = Symbol('readable objects')

export interface Prediction extends PredictionJson {
  readonly [READABLE]?: readonly ObjectChangeJson[]
}

/** Formats the numbers in the fields that match. */
const UNITS: readonly (readonly [RegExp, (value: number) => string])[] = [
  [/(?:Period|Interval|Timeout|Delay|Window|Monitor)$/, formatGoDuration],
  [/Bytes$/, memoryText],
  [/NanoCPUs$/, (value) => String(value / 1e9)],
  [/\.Mode$/, (value) => value.toString(8).padStart(4, '0')],
]

type Action = TaskChangeJson['Action']

/** The actions in the order in which they are listed. */
const ACTIONS: readonly Action[] = ['start', 'replace', 'reload', 'move', 'stop', 'pending']

/** If one action of a service would take more lines than this, they are merged into one. */
const LINES_MAX = 5
/** The number of tasks or nodes that are named in one line. */
const NAMES_MAX = 3
const VALUE_CHARACTERS_MAX = 100

const HEADINGS = { create: 'Create', update: 'Update', remove: 'Remove' } as const

/** Why an update would leave old tasks, by the state of its canary phase. */
const CANARY_STOPS = {
  none: 'not finish',
  updating: 'wait for canaries that cannot start',
  waiting: 'wait for promotion after its canaries',
  offline: 'wait for an offline canary',
  unmatched: 'wait, because it has no canaries',
} as const

/** The changes to one object and to its tasks. */
export interface ChangeSection {
  /** Undefined for a service whose tasks change although the service itself does not. */
  readonly action: ObjectChangeJson['Action'] | undefined
  readonly kind: string
  readonly name: string
  /** For example `~ Replicas: 2 -> 3`. */
  readonly fields: readonly string[]
  readonly tasks: readonly TaskLine[]
}

export type TaskLine = readonly [label: Action | 'warning', text: string]

export function predictionText(prediction: Prediction): string {
  const lines = changeLines(prediction)
  if (lines.length > 0) lines.push('')
  return [...lines, ...summaryLines(prediction)].map((text) => `${printableLine(text)}\n`).join('')
}

export function changeLines(prediction: Prediction): string[] {
  return changeSections(prediction).flatMap(({ action, kind, name, fields, tasks }) => [
    action === undefined ? `Service ${name}` : `${HEADINGS[action]} ${kind} ${name}`,
    ...fields.map((field) => `  ${field}`),
    ...tasks.map(([label, text]) => `  ${label.padEnd(9)}${text}`),
  ])
}

export function changeSections(prediction: Prediction): ChangeSection[] {
  const { Objects, [READABLE]: objects = Objects, Services: services } = prediction
  const unlisted = new Map(services.map((service) => [service.Name, service]))
  const sections = objects.map(
    ({ Action: action, Kind: kind, Name: name, Fields }): ChangeSection => {
      // A service that is replaced appears twice.
      const isLast =
        objects.findLast((each) => each.Kind === kind && each.Name === name)?.Action === action
      const service = kind === 'service' && isLast ? unlisted.get(name) : undefined
      if (service !== undefined) unlisted.delete(name)
      const tasks = service === undefined ? [] : taskLines(service)
      return { action, kind, name, fields: Fields.map(fieldLine), tasks }
    },
  )
  for (const [name, service] of unlisted) {
    sections.push({
      action: undefined,
      kind: 'service',
      name,
      fields: [],
      tasks: taskLines(service),
    })
  }
  return sections
}

function fieldLine({ Field, Before, After }: FieldChange): string {
  const name = Field.replace(/^TaskTemplate\.(?:ContainerSpec\.)?/, '')
  const [, format] = UNITS.find(([pattern]) => pattern.test(Field)) ?? []
  const text = (value: unknown): string =>
    format && typeof value === 'number' && value > 0 ? format(value) : valueText(value)
  const label = name.replace(/NanoCPUs$/, 'CPUs').replace(/(?<=Memory|Swap|Size)Bytes$/, '')
  if (Before === undefined) return `+ ${label}: ${truncate(text(After), VALUE_CHARACTERS_MAX)}`
  if (After === undefined) return `- ${label}: ${truncate(text(Before), VALUE_CHARACTERS_MAX)}`
  return `~ ${label}: ${changeText(text(Before), text(After))}`
}

/** Skips the start of two long values if they differ only after the part that would be shown. */
function changeText(before: string, after: string): string {
  let same = 0
  while (same < before.length && before[same] === after[same]) same++
  const start = same < VALUE_CHARACTERS_MAX - 1 ? 0 : same - VALUE_CHARACTERS_MAX / 4
  const shown = (text: string): string =>
    truncate(start === 0 ? text : `…${text.slice(start).toWellFormed()}`, VALUE_CHARACTERS_MAX)
  return `${shown(before)} -> ${shown(after)}`
}

function valueText(value: unknown): string {
  const text = typeof value === 'string' && value !== '' ? value : JSON.stringify(value)
  return text.replace(/(@sha256:[0-9a-f]{12})[0-9a-f]{52}$/, '$1')
}

function taskLines({
  Name: name,
  Tasks: tasks,
  OutdatedTasks: outdated,
  Canary: canary,
}: ServiceChangeJson): TaskLine[] {
  const lines = ACTIONS.flatMap((action) => {
    const matching = tasks.filter((task) => task.Action === action)
    return groupsOf(matching).map((group): TaskLine => [action, groupText(name, group)])
  })
  const moved = tasks.filter(({ LeftBehind }) => LeftBehind !== undefined)
  if (moved.length > 0) lines.push(['warning', volumeWarning(name, moved)])
  if (outdated > 0) {
    const outcome = CANARY_STOPS[canary?.State ?? 'none']
    const text = `the update would ${outcome}: ${countText(outdated)} would keep the old spec`
    lines.push(['warning', text])
  }
  return lines
}

/** Groups the tasks that share their nodes or their reason, unless that takes too many lines. */
function groupsOf(tasks: readonly TaskChangeJson[]): readonly (readonly TaskChangeJson[])[] {
  const groups = Map.groupBy(tasks, ({ Slot, From, To, Reason }) => {
    return Reason ?? (Slot === undefined ? '' : `${From} ${To}`)
  })
  return groups.size <= LINES_MAX ? [...groups.values()] : [tasks]
}

function groupText(service: string, tasks: readonly TaskChangeJson[]): string {
  const subject = taskNames(service, tasks)
  const [from, to] = [listText(tasks.map(({ From }) => From)), listText(tasks.map(({ To }) => To))]
  const volumes = tasks.flatMap(({ TakenAlong = [] }) => TakenAlong)
  const along = volumes.length === 0 ? '' : `, with ${volumesText(volumes)}`
  if (tasks[0]?.Action === 'move') return `${subject} from ${from} to ${to}${along}`
  const nodes = to || from
  const [reason, ...others] = new Set(tasks.flatMap(({ Reason }) => Reason ?? []))
  const more = others.length > 0 ? `, and ${others.length} other reasons` : ''
  return `${subject}${nodes && ` on ${nodes}`}${reason === undefined ? '' : `: ${reason}${more}`}`
}

function taskNames(service: string, tasks: readonly TaskChangeJson[]): string {
  const names = tasks.flatMap(({ Slot }) => (Slot === undefined ? [] : `${service}.${Slot}`))
  return names.length > 0 && names.length <= NAMES_MAX ? names.join(', ') : countText(tasks.length)
}

function volumeWarning(service: string, tasks: readonly TaskChangeJson[]): string {
  const data = volumesText(tasks.flatMap(({ LeftBehind }) => LeftBehind?.Volumes ?? []))
  const nodes = listText(tasks.map(({ LeftBehind }) => LeftBehind?.Node))
  const copied = tasks.filter(({ CopyTakenAt, UsesStandby }) => CopyTakenAt ?? UsesStandby)
  const [oldest] = copied
    .flatMap(({ CopyTakenAt }) => CopyTakenAt?.slice(0, 19) ?? [])
    .toSorted(byName)
  const who = copied.length === tasks.length ? '' : `${taskNames(service, copied)} would `
  const source = oldest
    ? `a copy from ${oldest.replace('T', ' ')} UTC`
    : "the standby's latest copy"
  const copy = copied.length === 0 ? '' : `, and ${who}start on ${source}`
  return `${taskNames(service, tasks)} would leave ${data} behind on ${nodes}${copy}`
}

function volumesText(names: readonly string[]): string {
  return `${new Set(names).size === 1 ? 'volume' : 'volumes'} ${listText(names)}`
}

/** Lists the distinct names: `a, b, c and 7 more`. */
function listText(all: readonly (string | undefined)[]): string {
  const names = [...new Set(all)].filter((name) => name !== undefined).toSorted(byName)
  const rest = names.length - NAMES_MAX
  return `${names.slice(0, NAMES_MAX).join(', ')}${rest > 0 ? ` and ${rest} more` : ''}`
}

function countText(count: number): string {
  return `${count} ${count === 1 ? 'task' : 'tasks'}`
}

export function summaryLines({ Changed, Services, UnrelatedTasks }: PredictionJson): string[] {
  const tasks = Object.groupBy(
    Services.flatMap(({ Tasks }) => Tasks),
    ({ Action }) => Action,
  )
  const counts = ACTIONS.flatMap((action) => {
    const count = tasks[action]?.length
    if (count === undefined) return []
    return action === 'pending' ? `${count} pending` : `${count} to ${action}`
  })
  const effect = counts.length === 0 ? 'No task would change.' : `Tasks: ${counts.join(', ')}.`
  const unrelated = `Not listed: ${countText(UnrelatedTasks)} that will change anyway.`
  return [
    Changed ? `${effect} This was a dry run; nothing was changed.` : 'No changes.',
    ...(UnrelatedTasks > 0 ? [unrelated] : []),
  ]
}
