/**
 * `skein service logs` and `skein logs` print the log lines that the daemon returns, each prefixed
 * with its task and node. The daemon identifies the origin of a line by ID (`details`), and the CLI
 * looks up the names the first time it sees an ID.
 */
import { printableLine } from '../../../base/printable.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../../parser/command.ts'
import { ApiError } from '../../../client/connection.ts'
import { shortId } from '../../output/human.ts'
import { readRecords } from '../../../formats/log-stream.ts'
import { TIMESTAMP_EXAMPLES, toUnixSeconds } from '../../flags/timestamp.ts'
import { SwarmApi, filterQuery, ignoreNotManager } from '../../../client/swarm-api.ts'
import { latestTask } from '../../../api/problems/task-history.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'
import type { TaskJson } from '../../../api/services/task-json.ts'

export const logs: Command = {
  usage: '[OPTIONS] SERVICE|TASK',
  short: 'Fetch the logs of a service or task',
  minimum: 1,
  maximum: 1,
  flags: [
    { name: 'follow', short: 'f', kind: 'boolean', help: 'Follow log output' },
    { name: 'no-resolve', kind: 'boolean', help: 'Do not map IDs to Names in output' },
    { name: 'no-task-ids', kind: 'boolean', help: 'Do not include task IDs in output' },
    { name: 'no-trunc', kind: 'boolean', help: 'Do not truncate output' },
    { name: 'raw', kind: 'boolean', help: 'Do not neatly format logs' },
    {
      name: 'since',
      kind: 'string',
      help: `Show logs since timestamp ${TIMESTAMP_EXAMPLES}`,
    },
    {
      name: 'tail',
      short: 'n',
      kind: 'string',
      help: 'Number of lines to show from the end of the logs (default "all")',
    },
    { name: 'timestamps', short: 't', kind: 'boolean', help: 'Show timestamps' },
  ],
  run: (context, args) => printLogs(context, args, findTarget),
}

export const topLevelLogs: Command = {
  ...logs,
  usage: '[OPTIONS] SERVICE|TASK|CONTAINER',
  short: 'Fetch the logs of a service, task (such as web.1) or container',
  run: (context, args) => printLogs(context, args, findTargetOrContainer),
}

async function printLogs(
  context: CommandContext,
  args: Arguments,
  find: (api: SwarmApi, reference: string) => Promise<Target>,
): Promise<number> {
  const api = new SwarmApi(context.client)
  const target = await find(api, args.positionals[0] ?? '')
  const raw = args.flag('raw')
  if (target.terminal && !raw && !target.isContainer) {
    throw new CommandError('tty service logs only supported with --raw')
  }
  const query = buildLogQuery(args, context.now())
  const details = target.isContainer === true ? undefined : query['details']
  const chunks = context.client.download(target.path, { ...query, details })
  if (target.terminal) return printRaw(context, chunks)
  const names = new TaskNames(api, args, target.slotWidth)
  for await (const { stream, text } of readRecords(chunks)) {
    const line =
      details === undefined ? text : await withTaskName(text, names, args.flag('timestamps'))
    if (stream === 'stderr') context.console.writeError(line, 'verbatim')
    else context.console.write(line, 'verbatim')
  }
  return 0
}

/**
 * The source of the logs: its API path, whether it has a TTY, and the number of digits that its
 * slot numbers are padded to.
 */
interface Target {
  readonly path: string
  readonly terminal: boolean
  readonly slotWidth: number
  /** True for a single container, whose lines need no prefix. */
  readonly isContainer?: boolean
}

/**
 * Finds a service, a task, the latest task in a slot (`web.1`) or a container.
 * @throws CommandError
 */
async function findTargetOrContainer(api: SwarmApi, reference: string): Promise<Target> {
  const [, service = '', slot = ''] = /^(.+)\.(\w+)$/.exec(reference) ?? []
  const target = await ignoreNotManager(
    findTarget(api, reference).catch(async (error: unknown) => {
      const tasks =
        slot === '' ? [] : await ignoreNotFound(api.tasks(filterQuery({ service: [service] })))
      const slotTasks = (tasks ?? []).filter((task) => String(task.Slot ?? task.NodeID) === slot)
      // A standby that has taken over may be older than the task that it replaced.
      const running = slotTasks.filter(
        ({ Status, DesiredState }) => Status.State === 'running' && DesiredState === 'running',
      )
      const last = latestTask(running) ?? latestTask(slotTasks)
      if (last !== undefined) return findTarget(api, last.ID)
      if (error instanceof CommandError) return undefined
      throw error
    }),
  )
  if (target !== undefined) return target
  const container = await ignoreNotFound(api.container(reference))
  if (container === undefined) {
    throw new CommandError(`no such service, task or container: ${reference}`)
  }
  const path = `/containers/${encodeURIComponent(container.Id)}/logs`
  return { path, terminal: container.Config.Tty, slotWidth: 0, isContainer: true }
}

/**
 * Finds a service by name or ID, or failing that a task.
 * @throws CommandError with Docker's message
 */
async function findTarget(api: SwarmApi, reference: string): Promise<Target> {
  const service = await ignoreNotFound(api.service(reference))
  if (service !== undefined) return serviceTarget(service)
  const task = await ignoreNotFound(api.task(reference))
  if (task === undefined) throw new CommandError(`no such task or service: ${reference}`)
  return {
    path: `/tasks/${task.ID}/logs`,
    terminal: task.Spec.ContainerSpec.TTY === true,
    slotWidth: String(task.Slot ?? 0).length,
  }
}

function serviceTarget({ ID, Spec: spec }: ServiceJson): Target {
  return {
    path: `/services/${ID}/logs`,
    terminal: spec.TaskTemplate.ContainerSpec.TTY === true,
    slotWidth: String(spec.Mode?.Replicated?.Replicas ?? 0).length,
  }
}

async function ignoreNotFound<T>(response: Promise<T>): Promise<T | undefined> {
  try {
    return await response
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return undefined
    throw error
  }
}

function buildLogQuery(args: Arguments, nowMs: number): Record<string, string | undefined> {
  const tail = args.text('tail') ?? 'all'
  if (tail !== 'all' && !/^\d+$/.test(tail)) {
    throw new CommandError(`invalid value for "tail": ${tail}`)
  }
  const since = args.text('since')
  return {
    stdout: '1',
    stderr: '1',
    tail,
    follow: args.flag('follow') ? '1' : undefined,
    timestamps: args.flag('timestamps') ? '1' : undefined,
    details: args.flag('raw') ? undefined : '1',
    since: since === undefined ? undefined : toUnixSeconds('since', since, nowMs),
  }
}

async function printRaw(
  context: CommandContext,
  chunks: AsyncIterable<Uint8Array>,
): Promise<number> {
  const decoder = new TextDecoder()
  for await (const chunk of chunks)
    context.console.write(decoder.decode(chunk, { stream: true }), 'verbatim')
  return 0
}

/** Rewrites `[time ]details line` as `[time ]task@node    | line`. */
async function withTaskName(text: string, names: TaskNames, hasTime: boolean): Promise<string> {
  const pattern = hasTime ? /^(\S+ )(\S+) (.*)$/s : /^()(\S+) (.*)$/s
  const [, time = '', details = '', line = text] = pattern.exec(text) ?? []
  return `${time}${await names.get(details)}    | ${line}`
}

/** Builds and caches the task names that prefix log lines. */
class TaskNames {
  readonly #api: SwarmApi
  readonly #args: Arguments
  readonly #slotWidth: number
  readonly #byDetails = new Map<string, string>()

  constructor(api: SwarmApi, args: Arguments, slotWidth: number) {
    this.#api = api
    this.#args = args
    this.#slotWidth = slotWidth
  }

  async get(details: string): Promise<string> {
    const cached = this.#byDetails.get(details)
    if (cached !== undefined) return cached
    const name = printableLine(await this.#build(new Map(details.split(',').map(parseDetail))))
    this.#byDetails.set(details, name)
    return name
  }

  async #build(origin: ReadonlyMap<string, string>): Promise<string> {
    const taskId = origin.get('com.docker.swarm.task.id') ?? ''
    const nodeId = origin.get('com.docker.swarm.node.id') ?? ''
    const serviceId = origin.get('com.docker.swarm.service.id') ?? ''
    const resolve = !this.#args.flag('no-resolve')
    // An object that has since been removed is shown by its ID.
    const [task, node, service] = await Promise.all([
      ignoreNotFound<TaskJson>(this.#api.task(taskId)),
      resolve ? ignoreNotFound(this.#api.node(nodeId)) : undefined,
      resolve ? ignoreNotFound(this.#api.service(serviceId)) : undefined,
    ])
    const slot = String(task?.Slot ?? 0)
    const idText = this.#args.flag('no-trunc') ? taskId : shortId(taskId)
    const suffix = this.#args.flag('no-task-ids') ? '' : `.${idText}`
    const padding = ' '.repeat(Math.max(0, this.#slotWidth - slot.length))
    const host = node?.Description.Hostname ?? nodeId
    return `${service?.Spec.Name ?? serviceId}.${slot}${suffix}@${host}${padding}`
  }
}

function parseDetail(text: string): readonly [name: string, value: string] {
  const separator = text.indexOf('=')
  return [text.slice(0, separator), text.slice(separator + 1)]
}
