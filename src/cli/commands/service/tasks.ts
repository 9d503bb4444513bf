/**
 * `skein service ps` and `skein node ps`. Each slot lists its newest task first, with older ones
 * indented below it.
 */
import { printableLine } from '../../../base/printable.ts'
import type { Arguments } from '../../parser/arguments.ts'
import {
  CommandError,
  FILTER_FLAG,
  FORMAT_FLAG,
  NO_TRUNC_FLAG,
  QUIET_FLAG,
} from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { fetchText } from '../../fetch-text.ts'
import { parseFilters } from '../../flags/filters.ts'
import { agoText, byName, capitalize, imageText, shortId, truncate } from '../../output/human.ts'
import { portsText } from '../../output/ports-text.ts'
import { runLines, scheduleLine } from '../../output/schedule-text.ts'
import { SwarmApi, filterQuery } from '../../../client/swarm-api.ts'
import { createNameResolver, unresolvedNames } from '../../../stack/progress/task-names.ts'
import type { TaskNames } from '../../../stack/progress/task-names.ts'
import { isTable, printRows, type Row } from '../../output/table.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'
import { nameList } from '../../../base/wording.ts'
import type { TaskJson } from '../../../api/services/task-json.ts'
import { canaryText } from '../../../stack/progress/canary-progress.ts'
import { fittedName } from '../../../store/specs/object-names.ts'

/** Errors are truncated to this length unless `--no-trunc` is set. */
const ERROR_LENGTH_MAX = 30

/** Flags common to the commands that list tasks. */
export const TASK_FLAGS = [
  FILTER_FLAG,
  FORMAT_FLAG,
  NO_TRUNC_FLAG,
  { ...QUIET_FLAG, help: 'Only display task IDs' },
  { name: 'no-resolve', kind: 'boolean', help: 'Do not map IDs to Names' },
] as const

export const serviceTasks: Command = {
  usage: '[OPTIONS] SERVICE [SERVICE...]',
  short: 'List the tasks of one or more services',
  examples: [
    { help: 'Read the full errors of failed tasks', line: 'skein service ps --no-trunc web' },
  ],
  minimum: 1,
  flags: TASK_FLAGS,
  async run(context, args) {
    const api = new SwarmApi(context.client)
    const services = await api.services()
    const selected: ServiceJson[] = []
    const missing: string[] = []
    for (const reference of args.positionals) {
      const service = findService(services, reference)
      if (service === undefined) missing.push(`no such service: ${reference}`)
      else selected.push(service)
    }
    if (selected.length > 0) {
      const filters = { ...parseFilters(args), service: selected.map((service) => service.ID) }
      await printTasks(context, args, { filters, services, fullIds: true })
      if (isTable(args) && !args.flag('quiet')) printNotes(context, selected)
    }
    if (missing.length > 0) throw new CommandError(missing.join('\n'))
    return 0
  },
}

/** Shows canary phases and scheduled runs on standard error, so that scripts read only tasks. */
function printNotes(context: CommandContext, services: readonly ServiceJson[]): void {
  for (const service of services) {
    const { Spec, SkeinSchedule: schedule } = service
    const phase = canaryText(service)
    if (phase !== undefined)
      context.console.writeError(`\n${printableLine(`${Spec.Name}: ${phase}`)}\n`)
    if (schedule === undefined) continue
    const lines = ['', scheduleLine(Spec.Name, schedule, context.now()), ...runLines(schedule)]
    context.console.writeError(`${lines.map(printableLine).join('\n')}\n`)
  }
}

export const nodeTasks: Command = {
  usage: '[OPTIONS] [NODE...]',
  short: 'List tasks running on one or more nodes, defaults to current node',
  minimum: 0,
  flags: TASK_FLAGS,
  async run(context, args) {
    const api = new SwarmApi(context.client)
    const references = args.positionals.length === 0 ? ['self'] : args.positionals
    const ids: string[] = []
    for (const reference of references) {
      ids.push((await api.node(await api.resolveNodeReference(reference))).ID)
    }
    const filters = { ...parseFilters(args), node: ids }
    const services = await api.services()
    await printTasks(context, args, { filters, services, fullIds: false })
    return 0
  },
}

function findService(services: readonly ServiceJson[], reference: string): ServiceJson | undefined {
  const names = [reference, fittedName('services', reference)]
  const exact = services.find(({ ID, Spec }) => ID === reference || names.includes(Spec.Name))
  if (exact !== undefined) return exact
  const byPrefix = services.filter((service) => service.ID.startsWith(reference))
  return byPrefix.length === 1 ? byPrefix[0] : undefined
}

interface TaskQuery {
  readonly filters: Readonly<Record<string, readonly string[]>>
  readonly services: readonly ServiceJson[]
  /** Whether `--quiet` prints full IDs. Docker does so for `service ps`, but not for `node ps`. */
  readonly fullIds: boolean
}

/** Prints the tasks that match the filters and resolves to the number printed. */
export async function printTasks(
  context: CommandContext,
  args: Arguments,
  { filters, services, fullIds }: TaskQuery,
): Promise<number> {
  const api = new SwarmApi(context.client)
  const [tasks, nodes] = await Promise.all([api.tasks(filterQuery(filters)), api.nodes()])
  const resolveNames = args.flag('no-resolve')
    ? unresolvedNames
    : createNameResolver(services, nodes)
  const namedTasks = tasks
    .map((task) => ({ task, names: resolveNames(task) }))
    .toSorted((a, b) => byName(a.names.task, b.names.task) || currentFirst(a.task, b.task))
  const noTrunc = args.flag('no-trunc') || (args.flag('quiet') && fullIds)
  const isIndented = !args.flag('quiet') && isTable(args)
  const marksRemoved = !noTrunc && !args.flag('no-resolve') && args.text('format') === undefined
  const isRemoved = ({ NodeID }: TaskJson): boolean =>
    marksRemoved && Boolean(NodeID) && !nodes.some(({ ID }) => ID === NodeID)
  const rows = namedTasks.map(({ task, names }, index) =>
    taskRow(task, isRemoved(task) ? { ...names, node: '(removed)' } : names, {
      isHistory: namedTasks[index - 1]?.names.task === names.task && isIndented,
      noTrunc,
      // Scripts use `--format`, and may expect nothing but the state and its age.
      showsFetch: args.text('format') === undefined,
      nowMs: context.now(),
    }),
  )
  await printRows(context, rows, { args, identifier: 'ID', columns: COLUMNS })
  // The table truncates the notice about a task's volume data before the node's name is reached, so
  // print the notice again in full.
  for (const { task, names } of isIndented && !noTrunc ? namedTasks : []) {
    if (task.SkeinVolumeMove === undefined) continue
    context.console.writeError(`${names.task} ${printableLine(task.SkeinVolumeMove.Message)}\n`)
  }
  const waiting = isIndented ? namedTasks.filter(({ task }) => task.SkeinWait) : []
  for (const [reason, group] of Map.groupBy(waiting, ({ task }) => task.SkeinWait?.Reason)) {
    const names = waitSubject(group.map((each) => each.names.task))
    context.console.writeError(`${printableLine(`${names}: ${reason}`)}\n`)
  }
  return rows.length
}

/** Names the tasks that share a reason, which is worded for a single task. */
export function waitSubject(names: readonly string[]): string {
  return names.length > 1 ? `For each of ${nameList(names)}` : nameList(names)
}

/**
 * Orders the tasks of a slot from the current one to the oldest. The current task is not always the
 * newest, because a successor can be cancelled before it starts. A job's completed tasks are never
 * retired, so its runs are compared first.
 */
export function currentFirst(a: TaskJson, b: TaskJson): number {
  return (
    (b.JobIteration?.Index ?? 0) - (a.JobIteration?.Index ?? 0) ||
    Number(isRetired(a)) - Number(isRetired(b)) ||
    b.CreatedAt.localeCompare(a.CreatedAt)
  )
}

function isRetired({ DesiredState: desired }: TaskJson): boolean {
  return desired === 'shutdown' || desired === 'remove'
}

const COLUMNS = [
  ['ID', 'ID'],
  ['NAME', 'Name'],
  ['IMAGE', 'Image'],
  ['NODE', 'Node'],
  ['DESIRED STATE', 'DesiredState'],
  ['CURRENT STATE', 'CurrentState', 'state'],
  ['ERROR', 'Error', 'state'],
  ['PORTS', 'Ports'],
] as const

function taskRow(
  task: TaskJson,
  names: TaskNames,
  display: {
    readonly isHistory: boolean
    readonly noTrunc: boolean
    readonly showsFetch: boolean
    readonly nowMs: number
  },
): Row {
  const { Status: status } = task
  const image = task.Spec.ContainerSpec.Image
  const error = status.Err ?? ''
  const shownError = display.noTrunc ? error : truncate(error, ERROR_LENGTH_MAX)
  const ago = agoText(status.Timestamp, display.nowMs).toLowerCase()
  const fetch = display.showsFetch ? fetchText(task) : undefined
  const state = `${capitalize(status.State)} ${ago}${fetch === undefined ? '' : ` (${fetch})`}`
  return {
    CurrentState: task.SkeinUnknown ? `Unknown (was ${status.State})` : state,
    DesiredState: capitalize(task.DesiredState),
    Error: error === '' ? '' : `"${shownError}"`,
    ID: display.noTrunc ? task.ID : shortId(task.ID),
    Image: display.noTrunc ? image : imageText(image),
    Name: display.isHistory ? ` \\_ ${names.task}` : names.task,
    Node: names.node,
    Ports: portsText(status.PortStatus.Ports, 'host', ','),
  }
}
