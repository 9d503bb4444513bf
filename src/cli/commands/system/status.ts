/** `skein status`: on one screen how the swarm is, what it lacks, why, and what to do. */
import { printableData } from '../../../base/printable.ts'
import { coloured } from '../../output/colours.ts'
import { OBJECT_FORMAT_FLAG } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { byName, shortened } from '../../output/human.ts'
import { SwarmApi, ifManager } from '../../client/swarm-api.ts'
import type { InfoJson, NodeJson, ServiceJson, TaskJson } from '../../client/swarm-api.ts'
import { currentTasks, taskReason } from '../../task-slots.ts'
import { printObject } from '../inspect.ts'

/** Most problems of a kind that are shown, and how much of a reason: one screen is enough. */
const PROBLEMS_MAX = 8
const REASON_LENGTH_MAX = 110

/** Something that is not as it should be. */
interface Problem {
  readonly Subject: string
  readonly State: string
  readonly Reason: string
  /** What to type or do. */
  readonly Advice: string
}

interface Report {
  readonly Swarm: string
  readonly Leader: string
  readonly Nodes: string
  readonly Services: string
  readonly Problems: readonly Problem[]
}

/** `status` */
export const status: Command = {
  usage: '[OPTIONS]',
  short: 'Show how the swarm is, what it lacks and why, and what to do',
  minimum: 0,
  maximum: 0,
  flags: [OBJECT_FORMAT_FLAG],
  async run(context, given) {
    const { client, console } = context
    const api = new SwarmApi(client)
    const info = await api.info()
    const seen = await ifManager(
      Promise.all([api.nodes(), api.services({ status: 'true' }), api.tasks()]),
    )
    const report = seen === undefined ? ownReport(info) : swarmReport(info, ...seen)
    if (await printObject(context, given, report)) return 0
    const paint = console.hasColours === true ? coloured : (text: string): string => text
    console.write(reportText(printableData(report), paint), 'verbatim')
    return 0
  },
}

/** What a node knows that is no manager. */
function ownReport({ Swarm: swarm, Name: name }: InfoJson): Report {
  const { LocalNodeState: state, Error: error, RemoteManagers: managers } = swarm
  const isWorker = state === 'active'
  const places = (managers ?? []).map(({ Addr: address }) => address)
  const Advice = isWorker ? '' : (ADVICE_BY_STATE[state] ?? 'see: skein info')
  return {
    Swarm: isWorker ? `${name} is a worker` : `${name} is in no swarm (${state})`,
    Leader: isWorker ? `ask a manager: ${places.join(', ')}` : '',
    Nodes: '',
    Services: '',
    Problems:
      isWorker && error === '' ? [] : [{ Subject: name, State: state, Reason: error, Advice }],
  }
}

const ADVICE_BY_STATE: Readonly<Record<string, string>> = {
  inactive: 'skein swarm init, or skein swarm join --token TOKEN',
  locked: 'skein swarm unlock',
  pending: 'it joins: wait, or see: skein info',
}

function swarmReport(
  info: InfoJson,
  nodes: readonly NodeJson[],
  services: readonly ServiceJson[],
  tasks: readonly TaskJson[],
): Report {
  const managers = nodes.filter(({ ManagerStatus: manager }) => manager !== undefined)
  const up = managers.filter(({ ManagerStatus }) => ManagerStatus?.Reachability === 'reachable')
  const spare = up.length - (Math.floor(managers.length / 2) + 1)
  const leader = managers.find(({ ManagerStatus }) => ManagerStatus?.Leader === true)
  const ready = nodes.filter(({ Status }) => Status.State === 'ready')
  const short = services.flatMap((service) => serviceProblem(service, tasks))
  return {
    Swarm: `${counted(nodes.length, 'node')}, ${counted(managers.length, 'manager')}`,
    Leader: leader?.Description.Hostname ?? 'none: nothing can be changed',
    Nodes: `${ready.length}/${nodes.length} ready`,
    Services: `${services.length - short.length}/${services.length} as wanted`,
    Problems: [
      ...(info.Swarm.Error === ''
        ? []
        : [{ Subject: info.Name, State: 'error', Reason: info.Swarm.Error, Advice: 'skein info' }]),
      ...(managers.length === 1 && nodes.length === 1 ? [] : spareProblem(spare, managers.length)),
      ...nodes.toSorted(byHostname).flatMap(nodeProblem),
      ...moveProblems(services, tasks),
      ...short.toSorted((a, b) => byName(a.Subject, b.Subject)),
    ],
  }
}

function byHostname({ Description: one }: NodeJson, { Description: other }: NodeJson): number {
  return byName(one.Hostname, other.Hostname)
}

function counted(count: number, what: string): string {
  return `${count} ${what}${count === 1 ? '' : 's'}`
}

/** @param spare managers that may go before the swarm cannot be changed */
function spareProblem(spare: number, count: number): Problem[] {
  if (spare > 0) return []
  const Subject = 'managers'
  if (spare < 0) {
    const Reason = 'more than half of them do not answer: services run on, nothing can be changed'
    const Advice = 'bring managers back; if they are lost: skein swarm init --force-new-cluster'
    return [{ Subject, State: 'down', Reason, Advice }]
  }
  const Reason = `none of the ${count} may be lost`
  const Advice =
    count < 3 ? 'have three: skein node promote NODE' : 'bring back the one that is away'
  return [{ Subject, State: 'at risk', Reason, Advice }]
}

function nodeProblem({ Description, Status, Spec }: NodeJson): Problem[] {
  const Subject = Description.Hostname
  const { State, Message = '', Refuses } = Status
  if (State !== 'ready') {
    const Advice = `switch it on; if it does not come back: skein node rm --force ${Subject}`
    return [{ Subject, State, Reason: Message, Advice }]
  }
  if (Refuses !== undefined) {
    return [{ Subject, State: 'pending', Reason: Refuses, Advice: `skein node inspect ${Subject}` }]
  }
  if (Spec.Availability === 'active') return []
  const Advice = `skein node update --availability active ${Subject}`
  return [{ Subject, State: Spec.Availability, Reason: 'it gets no tasks', Advice }]
}

function serviceProblem(service: ServiceJson, tasks: readonly TaskJson[]): Problem[] {
  const { ServiceStatus, UpdateStatus, Spec, SkeinHold } = service
  const { RunningTasks: running = 0, DesiredTasks: wanted = 0 } = ServiceStatus ?? {}
  const { Name: Subject } = Spec
  const State = `${running}/${wanted}`
  if (SkeinHold !== undefined) return [{ Subject, State, ...SkeinHold }]
  if (UpdateStatus?.State.endsWith('paused') === true) {
    const Advice = `skein service rollback ${Subject}`
    return [{ Subject, State, Reason: `update paused: ${UpdateStatus.Message}`, Advice }]
  }
  if (running >= wanted) return []
  const own = tasks.filter((task) => task.ServiceID === service.ID)
  const current = currentTasks(own, new Map([[service.ID, service]]))
  const missing = current.filter((task) => task.Status.State !== 'running')
  const reasons = missing.map((task) => taskReason(task, own)).filter((reason) => reason !== '')
  const [Reason = missing[0]?.Status.Message ?? ''] = reasons
  return [{ Subject, State, Reason, Advice: adviceFor(Reason, Subject, Spec.TaskTemplate) }]
}

/** Tasks that run without their slot's data, one problem for each service. */
function moveProblems(services: readonly ServiceJson[], tasks: readonly TaskJson[]): Problem[] {
  const moved = tasks.filter((task) => task.SkeinVolumeMove !== undefined)
  const byService = Map.groupBy(moved, (task) => task.ServiceID)
  const problems = services.flatMap(({ ID, Spec: { Name: name, Mode: mode, Labels: labels } }) => {
    const move = byService.get(ID)?.[0]?.SkeinVolumeMove
    if (move === undefined) return []
    // A pin would keep the task waiting for the node that it moved to.
    const unpin = labels?.['skein.volumes'] === 'pin' ? ' --label-rm skein.volumes' : ''
    const back = `--constraint-add node.id==${move.NodeID}${unpin}`
    // A constraint would apply to every replica.
    const other =
      (mode?.Replicated?.Replicas ?? 1) === 1
        ? `to go back: skein service update ${back} ${name}`
        : `to see all tasks: skein service ps ${name}`
    const Advice = `to carry on: skein service accept-volumes ${name}; ${other}`
    return [{ Subject: name, State: 'moved', Reason: move.Message, Advice }]
  })
  return problems.toSorted((a, b) => byName(a.Subject, b.Subject))
}

function adviceFor(
  reason: string,
  name: string,
  { ContainerSpec, Placement }: ServiceJson['Spec']['TaskTemplate'],
): string {
  if (/image .*not found|on no node|No such image/.test(reason)) {
    return `skein image load --input FILE, with ${ContainerSpec.Image.split('@', 1)[0]} in it`
  }
  if (reason.includes('(skein.volumes=pin)')) {
    return `make that node available; to start without the data: skein service update --label-rm skein.volumes ${name}`
  }
  if (/non-zero exit|unhealthy/.test(reason)) return `skein logs ${name}`
  const [constraint] = Placement?.Constraints ?? []
  if (reason.includes('constraints not satisfied') && constraint !== undefined) {
    const quoted = `'${constraint.replaceAll("'", String.raw`'\''`)}'`
    return `change a node, or: skein service update --constraint-rm ${quoted} ${name}`
  }
  return `skein service ps --no-trunc ${name}`
}

function reportText(report: Report, paint: (text: string) => string): string {
  const facts = (['Swarm', 'Leader', 'Nodes', 'Services'] as const)
    .filter((name) => report[name] !== '')
    .map((name) => `${`${name}:`.padEnd(10)}${paint(report[name])}\n`)
  const shown = report.Problems.slice(0, PROBLEMS_MAX).map(({ Subject, State, Reason, Advice }) => {
    const reason = Reason === '' ? '' : `: ${shortened(Reason, REASON_LENGTH_MAX)}`
    return `\n${Subject} ${paint(State)}${reason}\n${Advice === '' ? '' : `  → ${Advice}\n`}`
  })
  const more = report.Problems.length - shown.length
  const rest = more > 0 ? `\nand ${more} more: skein status --json\n` : ''
  return facts.join('') + shown.join('') + rest
}
