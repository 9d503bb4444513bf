/**
 * `skein logs`, `skein service logs` and `skein stack logs` print the log lines that the daemon
 * returns, each prefixed with its task and node.
 */
import { ignoreStatus } from '../../../client/connection-errors.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../../parser/command.ts'
import { ApiError } from '../../../client/connection.ts'
import { readRecords } from '../../../formats/log-stream.ts'
import { TIMESTAMP_EXAMPLES, toUnixSeconds } from '../../flags/timestamp.ts'
import { SwarmApi, filterQuery, ignoreNotManager } from '../../../client/swarm-api.ts'
import { latestTask } from '../../../api/problems/task-history.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'
import { stackFilters } from '../../../stack/objects.ts'
import { CONTAINER_NAME_LABEL } from '../../../store/specs/spec.ts'
import { LogNames, type PrefixWidths } from './log-names.ts'
import { fittedName } from '../../../store/specs/object-names.ts'

export const logs: Command = {
  usage: '[OPTIONS] SERVICE|TASK',
  short: 'Fetch the logs of a service or task',
  examples: [
    { help: 'Follow the logs of a service', line: 'skein service logs --follow --tail 10 web' },
    {
      help: 'Show one hour of the logs',
      line: 'skein service logs --timestamps --since 3h --until 2h web',
    },
  ],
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
    { name: 'until', kind: 'string', help: `Show logs up to timestamp ${TIMESTAMP_EXAMPLES}` },
  ],
  run: (context, args) => printLogs(context, args, findTarget),
}

export const topLevelLogs: Command = {
  ...logs,
  usage: '[OPTIONS] SERVICE|TASK|CONTAINER',
  short: 'Fetch the logs of a service, task (such as web.1) or container',
  examples: [
    { help: 'Follow the logs of a service', line: 'skein logs --follow --tail 10 web' },
    { help: 'Show the last hour of one replica', line: 'skein logs --since 1h web.1' },
    {
      help: 'Show the last lines before a given time',
      line: 'skein logs --timestamps --tail 50 --until 2026-03-01T02:30:00Z web',
    },
  ],
  run: (context, args) => printLogs(context, args, findTargetOrContainer),
}

export const stackLogs: Command = {
  usage: '[OPTIONS] STACK [SERVICE...]',
  short: "Fetch the logs of a stack's services, merged by time",
  examples: [
    { help: 'Follow the logs of a whole stack', line: 'skein stack logs --follow --tail 10 shop' },
    {
      help: 'Show what two of its services logged in the last hour',
      line: 'skein stack logs --timestamps --since 1h shop web db',
    },
  ],
  minimum: 1,
  flags: logs.flags,
  run: (context, args) =>
    printLogs(context, args, (api, stack) => findStack(api, stack, args.positionals.slice(1))),
}

async function printLogs(
  context: CommandContext,
  args: Arguments,
  find: (api: SwarmApi, reference: string) => Promise<Target>,
): Promise<number> {
  const api = new SwarmApi(context.client)
  const query = buildLogQuery(args, context.now())
  const target = await find(api, args.positionals[0] ?? '')
  const raw = args.flag('raw')
  if (target.terminal && !raw && !target.isContainer) {
    throw new CommandError('tty service logs only supported with --raw')
  }
  if (query['until'] !== undefined) await assertUntilSupported(api)
  const details = raw || target.isContainer === true ? undefined : '1'
  const chunks = context.client.download(target.path, {
    ...query,
    details,
    service: target.services,
  })
  if (target.terminal) return printRaw(context, chunks)
  const names = new LogNames(api, args, target.widths)
  const format = (texts: readonly string[]): string | Promise<string> =>
    details === undefined ? texts.join('') : names.prefix(texts)
  try {
    await printRecords(context, chunks, format)
  } catch (error) {
    if (error instanceof CommandError || error instanceof ApiError) {
      error.message = await names.nameNodes(error.message)
    }
    throw error
  }
  return 0
}

async function assertUntilSupported(api: SwarmApi): Promise<void> {
  const { SkeinVersion } = await api.version()
  if (SkeinVersion !== undefined && !/^0\.[123]\./.test(SkeinVersion)) return
  throw new CommandError('this daemon would ignore --until; upgrade it to Skein 0.4.0 or later')
}

/** The source of the logs. */
interface Target {
  readonly path: string
  /** Whether the output comes from a TTY, and so has no frames. */
  readonly terminal: boolean
  readonly widths: PrefixWidths
  /** True for a single container, whose lines need no prefix. */
  readonly isContainer?: boolean
  /** The selected services of a stack. */
  readonly services?: readonly string[]
}

/** The daemon rejects an unknown service. @throws CommandError */
async function findStack(
  api: SwarmApi,
  stack: string,
  services: readonly string[],
): Promise<Target> {
  const all = await api.services(filterQuery(stackFilters(stack)))
  if (all.length === 0) throw new CommandError(`nothing found in stack: ${stack}`)
  const names = new Set(
    services
      .flatMap((name) => [name, `${stack}_${name}`])
      .map((name) => fittedName('services', name)),
  )
  const selected = all.filter(({ Spec }) => names.size === 0 || names.has(Spec.Name))
  const widths = {
    slot: Math.max(0, ...selected.map((service) => serviceTarget(service).widths.slot)),
    service: Math.max(0, ...selected.map(({ Spec }) => Spec.Name.length)),
  }
  const path = `/skein/stacks/${encodeURIComponent(stack)}/logs`
  return { path, terminal: false, widths, services }
}

/**
 * Finds a service, a task, the latest task in a slot (`web.1`) or a container.
 * @throws CommandError
 */
async function findTargetOrContainer(api: SwarmApi, reference: string): Promise<Target> {
  const named = await findContainerName(api, reference)
  if (named !== undefined) return named
  const [, service = '', slot = ''] = /^(.+)\.(\w+)$/.exec(reference) ?? []
  const target = await findTarget(api, reference)
    .catch(async (error: unknown) => {
      const tasks =
        slot === ''
          ? []
          : await api.tasks(filterQuery({ service: [service] })).catch(ignoreStatus(404))
      const slotTasks = (tasks ?? []).filter((task) => String(task.Slot ?? task.NodeID) === slot)
      // A standby that has taken over may be older than the task that it replaced.
      const running = slotTasks.filter(
        ({ Status, DesiredState }) => Status.State === 'running' && DesiredState === 'running',
      )
      // A task that waits out a restart delay has no log yet.
      const started = slotTasks.filter(({ Status }) => Status.ContainerStatus !== undefined)
      const last = latestTask(running) ?? latestTask(started) ?? latestTask(slotTasks)
      if (last !== undefined) return findTarget(api, last.ID)
      if (error instanceof CommandError) return undefined
      throw error
    })
    .catch(ignoreNotManager)
  return target ?? findContainer(api, reference)
}

/**
 * Finds the service that has this `container_name`, unless a service or a standalone container has
 * the name itself. As with a container in Compose, its logs go back beyond its last restart.
 * @throws CommandError
 */
async function findContainerName(api: SwarmApi, name: string): Promise<Target | undefined> {
  const query = filterQuery({ label: [`${CONTAINER_NAME_LABEL}=${name}`] })
  const services = (await api.services(query).catch(ignoreNotManager)) ?? []
  const [service] = services
  if (service === undefined) return undefined
  const namesakes = await api.services(filterQuery({ name: [name] }))
  if (namesakes.some(({ Spec }) => Spec.Name === name)) return undefined
  const containers = await api.containers({ all: '1' })
  const isStandalone = containers.some(({ Names }) => Names.includes(`/${name}`))
  // The daemon explains a name that several services have.
  if (isStandalone || services.length > 1) return findContainer(api, name)
  return { ...serviceTarget(service), isContainer: true }
}

async function findContainer(api: SwarmApi, reference: string): Promise<Target> {
  const container = await api.container(reference).catch(ignoreStatus(404))
  if (container === undefined) {
    throw new CommandError(`no such service, task or container: ${reference}`)
  }
  const path = `/containers/${encodeURIComponent(container.Id)}/logs`
  return { path, terminal: container.Config.Tty, widths: { slot: 0 }, isContainer: true }
}

/**
 * Finds a service by name or ID, or failing that a task.
 * @throws CommandError with Docker's message
 */
async function findTarget(api: SwarmApi, reference: string): Promise<Target> {
  const service = await api.service(reference).catch(ignoreStatus(404))
  if (service !== undefined) return serviceTarget(service)
  const task = await api.task(reference).catch(ignoreStatus(404))
  if (task === undefined) throw new CommandError(`no such task or service: ${reference}`)
  return {
    path: `/tasks/${task.ID}/logs`,
    terminal: task.Spec.ContainerSpec.TTY === true,
    widths: { slot: String(task.Slot ?? 0).length },
  }
}

function serviceTarget({ ID, Spec: spec }: ServiceJson): Target {
  return {
    path: `/services/${ID}/logs`,
    terminal: spec.TaskTemplate.ContainerSpec.TTY === true,
    widths: { slot: String(spec.Mode?.Replicated?.Replicas ?? 0).length },
  }
}

function buildLogQuery(args: Arguments, nowMs: number): Record<string, string | undefined> {
  const tail = args.text('tail') ?? 'all'
  if (tail !== 'all' && !/^\d+$/.test(tail)) {
    throw new CommandError(`invalid value for "tail": ${tail}`)
  }
  const [since, until] = ['since', 'until'].map((flag) => {
    const text = args.text(flag)
    return text === undefined ? undefined : toUnixSeconds(flag, text, nowMs)
  })
  if (Number(since) > Number(until)) {
    const range = `--since ${args.text('since')} is later than --until ${args.text('until')}`
    throw new CommandError(`${range}, so no line can match; swap the two values`)
  }
  return {
    stdout: '1',
    stderr: '1',
    tail,
    follow: args.flag('follow') ? '1' : undefined,
    timestamps: args.flag('timestamps') ? '1' : undefined,
    since,
    until,
  }
}

async function printRecords(
  { console }: CommandContext,
  chunks: AsyncIterable<Uint8Array>,
  format: (texts: readonly string[]) => string | Promise<string>,
): Promise<void> {
  for await (const { stream, texts } of readRecords(chunks)) {
    const lines = await format(texts)
    if (stream === 'stderr') console.writeError(lines, 'verbatim')
    else console.write(lines, 'verbatim')
    await console.drained?.()
  }
}

async function printRaw(
  context: CommandContext,
  chunks: AsyncIterable<Uint8Array>,
): Promise<number> {
  const decoder = new TextDecoder()
  for await (const chunk of chunks) {
    context.console.write(decoder.decode(chunk, { stream: true }), 'verbatim')
    await context.console.drained?.()
  }
  return 0
}
