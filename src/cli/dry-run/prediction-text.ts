/** Formats the result of a dry run as text, whose length does not grow with the replica count. */
import type {
  ObjectChangeJson,
  PredictionJson,
  ServiceChangeJson,
  TaskChangeJson,
} from '../../api/dry-run/prediction-json.ts'
import type { FieldChange } from '../../api/dry-run/spec-changes.ts'
import { printableLine } from '../../base/printable.ts'
import { byName, truncate } from '../output/human.ts'

type Action = TaskChangeJson['Action']

/** The actions in the order in which they are listed. */
const ACTIONS: readonly Action[] = ['start', 'replace', 'reload', 'move', 'stop', 'pending']

/** If one action of a service would take more lines than this, they are merged into one. */
const LINES_MAX = 5
/** The number of tasks or nodes that are named in one line. */
const NAMES_MAX = 3
const VALUE_CHARACTERS_MAX = 100

const HEADINGS = { create: 'Create', update: 'Update', remove: 'Remove' } as const

export function predictionText(prediction: PredictionJson): string {
  const { Objects: objects, Services: services } = prediction
  const unlisted = new Map(services.map((service) => [service.Name, service]))
  const lines: string[] = []
  for (const object of objects) {
    const service = object.Kind === 'service' ? unlisted.get(object.Name) : undefined
    lines.push(...objectLines(object), ...(service === undefined ? [] : taskLines(service)))
    if (service !== undefined) unlisted.delete(service.Name)
  }
  for (const service of unlisted.values())
    lines.push(`Service ${service.Name}`, ...taskLines(service))
  if (lines.length > 0) lines.push('')
  return [...lines, ...summaryLines(prediction)].map((text) => `${printableLine(text)}\n`).join('')
}

function objectLines({ Action, Kind, Name, Fields }: ObjectChangeJson): string[] {
  return [`${HEADINGS[Action]} ${Kind} ${Name}`, ...Fields.map(fieldLine)]
}

function fieldLine({ Field, Before, After }: FieldChange): string {
  const name = Field.replace(/^TaskTemplate\.(?:ContainerSpec\.)?/, '')
  if (Before === undefined) return `  + ${name}: ${valueText(After)}`
  if (After === undefined) return `  - ${name}: ${valueText(Before)}`
  return `  ~ ${name}: ${valueText(Before)} -> ${valueText(After)}`
}

function valueText(value: unknown): string {
  const text = typeof value === 'string' && value !== '' ? value : JSON.stringify(value)
  return truncate(text.replace(/(@sha256:[0-9a-f]{12})[0-9a-f]{52}$/, '$1'), VALUE_CHARACTERS_MAX)
}

function taskLines({
  Name: name,
  Tasks: tasks,
  OutdatedTasks: outdated,
}: ServiceChangeJson): string[] {
  const lines = ACTIONS.flatMap((action) => {
    const matching = tasks.filter((task) => task.Action === action)
    return groupsOf(matching).map((group) => line(action, groupText(name, group)))
  })
  const moved = tasks.filter(({ LeftBehind }) => LeftBehind !== undefined)
  if (moved.length > 0) lines.push(line('warning', volumeWarning(name, moved)))
  if (outdated > 0) {
    const text = `the update would not finish: ${countText(outdated)} would keep the old spec`
    lines.push(line('warning', text))
  }
  return lines
}

function line(label: string, text: string): string {
  return `  ${label.padEnd(9)}${text}`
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
  if (tasks[0]?.Action === 'move') return `${subject} from ${from} to ${to}`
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
  const volumes = new Set(tasks.flatMap(({ LeftBehind }) => LeftBehind?.Volumes ?? []))
  const nodes = listText(tasks.map(({ LeftBehind }) => LeftBehind?.Node))
  const noun = volumes.size === 1 ? 'volume' : 'volumes'
  const data = `${noun} ${listText([...volumes])}`
  return `${taskNames(service, tasks)} would leave ${data} behind on ${nodes}`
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

function summaryLines({ Changed, Services, UnrelatedTasks }: PredictionJson): string[] {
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
