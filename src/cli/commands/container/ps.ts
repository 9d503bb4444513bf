/**
 * `skein ps`: what runs in the swarm, and what should run and does not, with the reason. A node
 * that is no manager lists its own containers.
 */
import {
  CommandError,
  FILTER_FLAG,
  FORMAT_FLAG,
  NO_TRUNC_FLAG,
  QUIET_FLAG,
} from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { filtersOf } from '../../flags/filters.ts'
import { agoText, byName, capitalized, durationText } from '../../output/human.ts'
import { imageText, labelsText, shortId, shortened } from '../../output/human.ts'
import { portsText } from '../../output/ports-text.ts'
import { SwarmApi, ifManager } from '../../client/swarm-api.ts'
import type { ContainerJson, NodeJson, ServiceJson, TaskJson } from '../../client/swarm-api.ts'
import { printRows } from '../../output/table.ts'
import type { Row } from '../../output/table.ts'
import { currentTasks, slotKey, taskReason } from '../../task-slots.ts'
import { resolvedNames } from '../service/tasks.ts'

/** Longest reason in a table without `--no-trunc`. */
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

/** `ps` */
export const ps: Command = {
  usage: '[OPTIONS]',
  short: 'List what runs in the swarm, and what should run and why it does not',
  minimum: 0,
  maximum: 0,
  flags: [
    { name: 'all', short: 'a', kind: 'boolean', help: 'Show all (default shows just running)' },
    { ...FILTER_FLAG, help: `Only what has this ${Object.keys(FILTERS).join('=, ')}=` },
    FORMAT_FLAG,
    { name: 'last', short: 'n', kind: 'uint', help: 'Show n last created (includes all states)' },
    NO_TRUNC_FLAG,
    QUIET_FLAG,
  ],
  async run(context, given) {
    const isWanted = filterOf(filtersOf(given))
    const last = given.number('last', 'uint')
    const isAll = given.flag('all') || last !== undefined
    const view = { whole: given.flag('no-trunc'), nowMs: context.now() }
    const api = new SwarmApi(context.client)
    const [tasks, containers] = await Promise.all([
      ifManager(taskRows(api, isAll, view)),
      api.containers({ all: isAll ? 'true' : undefined }),
    ])
    const isKnown = ({ Labels }: ContainerJson): boolean =>
      tasks !== undefined && Labels['com.docker.swarm.task.id'] !== undefined
    const own = containers.filter((one) => !isKnown(one))
    const node = own.length === 0 ? '' : (await api.info()).Name
    const rows = [...(tasks ?? []), ...own.map((one) => containerRow(one, node, view))]
      .filter(isWanted)
      .toSorted((a, b) =>
        last === undefined ? byName(a.Name, b.Name) : b.CreatedAt.localeCompare(a.CreatedAt),
      )
    await printRows(context, rows.slice(0, last), {
      given,
      identifier: 'ID',
      columns: [
        ['ID', 'ID'],
        ['NAME', 'Name'],
        ['IMAGE', 'Image'],
        ['NODE', 'Node'],
        ['STATUS', 'Status', 'state'],
        ['PORTS', 'Ports'],
        ['REASON', 'Reason'],
      ],
    })
    return 0
  },
}

interface View {
  readonly whole: boolean
  readonly nowMs: number
}

type PsRow = Row & { readonly Name: string; readonly CreatedAt: string }

async function taskRows(api: SwarmApi, isAll: boolean, view: View): Promise<PsRow[]> {
  const [tasks, services, nodes] = await Promise.all([api.tasks(), api.services(), api.nodes()])
  const byId = new Map(services.map((service) => [service.ID, service]))
  const away = new Set(nodes.flatMap(({ ID, Status }) => (Status.State === 'ready' ? [] : [ID])))
  const namer = resolvedNames(services, nodes)
  const places = Map.groupBy(tasks, slotKey)
  return (isAll ? tasks : currentTasks(tasks, byId)).map((task) => {
    const reason = taskReason(task, places.get(slotKey(task)) ?? [])
    const service = byId.get(task.ServiceID)
    const row = taskRow(task, { names: namer(task), service, reason, view })
    const isAway = task.Status.State === 'running' && away.has(task.NodeID ?? '')
    return isAway ? { ...row, ...UNKNOWN } : row
  })
}

/** What ran when its node was heard last. */
const UNKNOWN = { State: 'unknown', Status: 'Unknown', Reason: 'its node does not answer' }

function taskRow(
  task: TaskJson,
  {
    names,
    service,
    reason,
    view,
  }: {
    readonly names: { readonly task: string; readonly node: NodeJson['ID'] }
    readonly service: ServiceJson | undefined
    readonly reason: string
    readonly view: View
  },
): PsRow {
  const { Status: status, Spec: spec } = task
  const { Image: image, Labels: labels = {}, Command = [], Args = [] } = spec.ContainerSpec
  const ports = [
    portsText(service?.Endpoint.Ports, 'ingress'),
    portsText(status.PortStatus.Ports, 'host'),
  ]
  const elapsedMs = Math.max(0, view.nowMs - Date.parse(status.Timestamp))
  return {
    ...rowOf(view, { id: task.ID, image, labels, created: task.CreatedAt }),
    Name: names.task,
    Names: names.task,
    Node: names.node,
    Service: service?.Spec.Name ?? task.ServiceID,
    State: status.State,
    Status:
      status.State === 'running'
        ? `Up ${durationText(elapsedMs).toLowerCase()}`
        : `${capitalized(status.State)} ${agoText(status.Timestamp, view.nowMs).toLowerCase()}`,
    Ports: ports.filter((text) => text !== '').join(', '),
    Reason: view.whole ? reason : shortened(reason, REASON_LENGTH_MAX),
    Command: [...Command, ...Args].join(' '),
  }
}

function containerRow(container: ContainerJson, node: string, view: View): PsRow {
  const names = container.Names.map((name) => name.replace(/^\//, '')).join(',')
  const ports = container.Ports.map(({ IP = '', PrivatePort, PublicPort, Type }) => {
    const target = `${PrivatePort}/${Type}`
    return PublicPort === undefined ? target : `${IP}:${PublicPort}->${target}`
  })
  const { Id: id, Image: image, Labels: labels } = container
  const created = new Date(container.Created * 1000).toISOString()
  return {
    ...rowOf(view, { id, image, labels, created }),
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

/** What tasks and containers have alike. */
function rowOf(
  { whole, nowMs }: View,
  of: {
    readonly id: string
    readonly image: string
    readonly labels: Readonly<Record<string, string>>
    readonly created: string
  },
): { readonly CreatedAt: string } & Row {
  return {
    ID: whole ? of.id : shortId(of.id),
    Image: whole ? of.image : imageText(of.image),
    Labels: labelsText(of.labels),
    CreatedAt: of.created,
    RunningFor: agoText(of.created, nowMs),
  }
}

/** What `--filter` lets through. @throws CommandError for a key that nothing here has */
function filterOf(filters: Readonly<Record<string, readonly string[]>>): (row: Row) => boolean {
  const unknown = Object.keys(filters).find((key) => !Object.hasOwn(FILTERS, key))
  if (unknown !== undefined) {
    throw new CommandError(`invalid filter '${unknown}': use ${Object.keys(FILTERS).join(', ')}`)
  }
  return (row) =>
    Object.entries(FILTERS).every(([key, member]) => {
      const values = filters[key] ?? []
      const text = String(row[member])
      return values.length === 0 || values.some((value) => fits(key, value, text))
    })
}

function fits(key: string, value: string, text: string): boolean {
  if (key === 'name') return text.includes(value)
  if (key === 'id' || key === 'ancestor') return text.startsWith(value)
  if (key !== 'label') return text.toLowerCase() === value.toLowerCase()
  return text.split(',').some((one) => one === value || one.startsWith(`${value}=`))
}
