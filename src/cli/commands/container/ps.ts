/**
 * `skein ps` lists the swarm's running tasks. It also lists tasks that should be running but are
 * not, with the reason. On a non-manager node it lists only that node's containers.
 */
import {
  CommandError,
  FILTER_FLAG,
  FORMAT_FLAG,
  NO_TRUNC_FLAG,
  QUIET_FLAG,
  type Command,
} from '../../parser/command.ts'
import { fetchText } from '../../fetch-text.ts'
import { parseFilters } from '../../flags/filters.ts'
import {
  agoText,
  byName,
  capitalize,
  imageText,
  labelsText,
  shortId,
  truncate,
} from '../../output/human.ts'
import { durationText } from '../../../formats/quantity.ts'
import { portsText } from '../../output/ports-text.ts'
import { SwarmApi, ignoreNotManager } from '../../../client/swarm-api.ts'
import { printRows, type Row } from '../../output/table.ts'
import { currentTasks, slotKey, taskReason } from '../../../api/problems/task-history.ts'
import { createNameResolver } from '../../../stack/progress/task-names.ts'
import { withSizes } from './sizes.ts'
import type { NodeJson } from '../../../api/nodes/node-json.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'
import type { TaskJson } from '../../../api/services/task-json.ts'
import type { ContainerJson } from '../../../api/containers/container-list-json.ts'

/** Reasons are truncated to this length unless `--no-trunc` is set. */
const REASON_LENGTH_MAX = 60

const FILTERS = {
  ancestor: 'Image',
  id: 'ID',
  label: 'Labels',
  name: 'Name',
  node: 'Node',
  service: 'Service',
  status: 'State',
} as const

export const ps: Command = {
  usage: '[OPTIONS]',
  short: 'List containers across the swarm, and tasks that cannot start',
  examples: [
    {
      help: 'List the containers of a service, including stopped ones',
      line: 'skein ps --all --filter service=web',
    },
    { help: 'List the containers on one node', line: 'skein ps --filter node=node2' },
  ],
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'all',
      short: 'a',
      kind: 'boolean',
      help: 'Show all containers, including stopped ones',
    },
    { ...FILTER_FLAG, help: `Filter output by ${Object.keys(FILTERS).join('=, ')}=` },
    FORMAT_FLAG,
    {
      name: 'last',
      short: 'n',
      kind: 'uint',
      help: 'Show the n most recently created (in any state)',
    },
    NO_TRUNC_FLAG,
    QUIET_FLAG,
    { name: 'size', short: 's', kind: 'boolean', help: 'Show the size of each container’s files' },
  ],
  async run(context, args) {
    const matchesFilters = buildFilter(parseFilters(args))
    const last = args.number('last', 'uint')
    const showAll = args.flag('all') || last !== undefined
    const display = { noTrunc: args.flag('no-trunc'), nowMs: context.now() }
    const api = new SwarmApi(context.client)
    const [tasks, containers] = await Promise.all([
      taskRows(api, showAll, display).catch(ignoreNotManager),
      api.containers({ all: showAll ? 'true' : undefined }),
    ])
    const isListedAsTask = ({ Labels }: ContainerJson): boolean =>
      tasks !== undefined && Labels['com.docker.swarm.task.id'] !== undefined
    const standalone = containers.filter((item) => !isListedAsTask(item))
    const node = standalone.length === 0 ? '' : (await api.info()).Name
    const rows = [...(tasks ?? []), ...standalone.map((item) => containerRow(item, node, display))]
      .filter(matchesFilters)
      .toSorted((a, b) =>
        last === undefined ? byName(a.Name, b.Name) : b.CreatedAt.localeCompare(a.CreatedAt),
      )
    const shown = rows.slice(0, last)
    const hasSizes = args.flag('size') || /\.Size\b/.test(args.text('format') ?? '')
    await printRows(context, hasSizes ? await withSizes(context.client, shown) : shown, {
      args,
      identifier: 'ID',
      columns: [
        ['ID', 'ID'],
        ['NAME', 'Name'],
        ['IMAGE', 'Image'],
        ['NODE', 'Node'],
        ['STATUS', 'Status', 'state'],
        ['PORTS', 'Ports'],
        ...(hasSizes ? [['SIZE', 'Size'] as const] : []),
        ['REASON', 'Reason'],
      ],
    })
    return 0
  },
}

interface DisplayOptions {
  readonly noTrunc: boolean
  readonly nowMs: number
}

type PsRow = Row & { readonly Name: string; readonly CreatedAt: string }

async function taskRows(
  api: SwarmApi,
  showAll: boolean,
  display: DisplayOptions,
): Promise<PsRow[]> {
  const [tasks, services, nodes] = await Promise.all([api.tasks(), api.services(), api.nodes()])
  const servicesById = new Map(services.map((service) => [service.ID, service]))
  const downNodes = new Set(
    nodes.flatMap(({ ID, Status }) => (Status.State === 'ready' ? [] : [ID])),
  )
  const resolveNames = createNameResolver(services, nodes)
  const slots = Map.groupBy(tasks, slotKey)
  return (showAll ? tasks : currentTasks(tasks, servicesById)).map((task) => {
    const reason =
      fetchText(task) ?? taskReason(task, slots.get(slotKey(task)) ?? [], display.nowMs)
    const service = servicesById.get(task.ServiceID)
    const row = taskRow(task, { names: resolveNames(task), service, reason, view: display })
    const isNodeDown = task.Status.State === 'running' && downNodes.has(task.NodeID ?? '')
    return isNodeDown || task.SkeinUnknown ? { ...row, ...UNKNOWN_STATUS } : row
  })
}

/** Column overrides for a task whose node has stopped responding. */
const UNKNOWN_STATUS = { State: 'unknown', Status: 'Unknown', Reason: 'its node is not responding' }

function taskRow(
  task: TaskJson,
  {
    names,
    service,
    reason,
    view: display,
  }: {
    readonly names: { readonly task: string; readonly node: NodeJson['ID'] }
    readonly service: ServiceJson | undefined
    readonly reason: string
    readonly view: DisplayOptions
  },
): PsRow {
  const { Status: status, Spec: spec } = task
  const { Image: image, Labels: labels = {}, Command = [], Args = [] } = spec.ContainerSpec
  const ports = [
    portsText(service?.Endpoint.Ports, 'ingress'),
    portsText(status.PortStatus.Ports, 'host'),
  ]
  const elapsedMs = Math.max(0, display.nowMs - Date.parse(status.Timestamp))
  return {
    ...commonColumns(display, { id: task.ID, image, labels, created: task.CreatedAt }),
    Name: names.task,
    Names: names.task,
    Node: names.node,
    Service: service?.Spec.Name ?? task.ServiceID,
    State: status.State,
    Status:
      status.State === 'running'
        ? `Up ${durationText(elapsedMs).toLowerCase()}`
        : `${capitalize(status.State)} ${agoText(status.Timestamp, display.nowMs).toLowerCase()}`,
    Ports: ports.filter((text) => text !== '').join(', '),
    Reason: display.noTrunc ? reason : truncate(reason, REASON_LENGTH_MAX),
    Command: [...Command, ...Args].join(' '),
  }
}

function containerRow(container: ContainerJson, node: string, display: DisplayOptions): PsRow {
  const names = container.Names.map((name) => name.replace(/^\//, '')).join(',')
  const ports = container.Ports.map(({ IP = '', PrivatePort, PublicPort, Type }) => {
    const target = `${PrivatePort}/${Type}`
    return PublicPort === undefined ? target : `${IP}:${PublicPort}->${target}`
  })
  const { Id: id, Image: image, Labels: labels } = container
  const created = new Date(container.Created * 1000).toISOString()
  return {
    ...commonColumns(display, { id, image, labels, created }),
    Name: names,
    Names: names,
    Node: node,
    Service: labels['com.docker.swarm.service.name'] ?? '',
    State: container.State,
    Status: container.Status,
    Ports: [...new Set(ports)].join(', '),
    Reason: '',
    Command: container.Command,
  }
}

/** Builds the columns that tasks and containers have in common. */
function commonColumns(
  { noTrunc, nowMs }: DisplayOptions,
  source: {
    readonly id: string
    readonly image: string
    readonly labels: Readonly<Record<string, string>>
    readonly created: string
  },
): { readonly CreatedAt: string } & Row {
  return {
    ID: noTrunc ? source.id : shortId(source.id),
    Image: noTrunc ? source.image : imageText(source.image),
    Labels: labelsText(source.labels),
    CreatedAt: source.created,
    RunningFor: agoText(source.created, nowMs),
  }
}

/**
 * Builds the predicate for `--filter`.
 * @throws CommandError if a filter key is unknown
 */
function buildFilter(filters: Readonly<Record<string, readonly string[]>>): (row: Row) => boolean {
  const unknown = Object.keys(filters).find((key) => !Object.hasOwn(FILTERS, key))
  if (unknown !== undefined) {
    throw new CommandError(`invalid filter '${unknown}': use ${Object.keys(FILTERS).join(', ')}`)
  }
  return (row) =>
    Object.entries(FILTERS).every(([key, column]) => {
      const values = filters[key] ?? []
      const text = String(row[column])
      return values.length === 0 || values.some((value) => matchesFilterValue(key, value, text))
    })
}

function matchesFilterValue(key: string, value: string, text: string): boolean {
  if (key === 'name') return text.includes(value)
  if (key === 'id' || key === 'ancestor') return text.startsWith(value)
  if (key !== 'label') return text.toLowerCase() === value.toLowerCase()
  return text.split(',').some((item) => item === value || item.startsWith(`${value}=`))
}
