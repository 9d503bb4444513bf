/**
 * `skein status` summarises the health of the swarm on one screen, with a reason and a suggested
 * fix for each problem.
 */
import { pluralise } from '../../../base/wording.ts'
import { printableData } from '../../../base/printable.ts'
import { colouriseState } from '../../output/colours.ts'
import { OBJECT_FORMAT_FLAG } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { byName, truncate } from '../../output/human.ts'
import { SwarmApi, ignoreNotManager } from '../../client/swarm-api.ts'
import type { InfoJson, NodeJson, ServiceJson, TaskJson } from '../../client/swarm-api.ts'
import { printObject } from '../inspect.ts'
import { serviceProblem } from './service-problems.ts'
import type { Problem } from './service-problems.ts'

/**
 * Limits on the number of problems shown and the length of each reason, so that the report fits on
 * one screen.
 */
const PROBLEMS_MAX = 8
const REASON_LENGTH_MAX = 240

interface Report {
  readonly Swarm: string
  readonly Leader: string
  readonly Nodes: string
  readonly Services: string
  readonly Problems: readonly Problem[]
}

export const status: Command = {
  usage: '[OPTIONS]',
  short: 'Show the health of the swarm, with suggested fixes for any problems',
  minimum: 0,
  maximum: 0,
  flags: [
    { name: 'check', kind: 'boolean', help: 'Exit with status 1 if there is a problem' },
    OBJECT_FORMAT_FLAG,
  ],
  async run(context, args) {
    const { client, console } = context
    const api = new SwarmApi(client)
    const info = await api.info()
    const swarmState = await ignoreNotManager(
      Promise.all([api.nodes(), api.services({ status: 'true' }), api.tasks()]),
    )
    const [nodes = [], services = [], tasks = []] = swarmState ?? []
    const report =
      swarmState === undefined
        ? localReport(info)
        : swarmReport(info, { nodes, services, tasks }, context.now())
    const exitCode = args.flag('check') && failsCheck(report) ? 1 : 0
    if (await printObject(context, args, report)) return exitCode
    const colourise = console.hasColours === true ? colouriseState : (text: string): string => text
    console.write(reportText(printableData(report), colourise), 'verbatim')
    return exitCode
  },
}

/** Intended states do not count, because an alert for them would never clear. */
export function failsCheck({ Problems }: Report): boolean {
  return Problems.some(({ Intended }) => Intended !== true)
}

/** Builds the report for a node that is not a manager and knows only its own state. */
export function localReport({ Swarm: swarm, Name: name }: InfoJson): Report {
  const { LocalNodeState: state, Error: error, RemoteManagers: managers } = swarm
  const isWorker = state === 'active'
  const addresses = (managers ?? []).map(({ Addr: address }) => address)
  const Advice = isWorker ? '' : (ADVICE_BY_STATE[state] ?? 'for details: skein info')
  return {
    Swarm: `${name} ${MEMBERSHIP_BY_STATE[state] ?? `is in the ${state} state`}`,
    Leader: isWorker ? `unknown; run skein status on a manager (${addresses.join(', ')})` : '',
    Nodes: '',
    Services: '',
    Problems:
      isWorker && error === '' ? [] : [{ Subject: name, State: state, Reason: error, Advice }],
  }
}

const MEMBERSHIP_BY_STATE: Readonly<Record<string, string>> = {
  active: 'is a worker',
  inactive: 'is not part of a swarm',
  pending: 'is joining or leaving a swarm',
  locked: 'is part of a swarm, but must be unlocked',
  error: 'is part of a swarm, but an error keeps it from participating',
}

const ADVICE_BY_STATE: Readonly<Record<string, string>> = {
  inactive: 'skein swarm init, or skein swarm join --token TOKEN',
  locked: 'skein swarm unlock',
  pending: 'wait for the node to finish joining; for details: skein info',
}

const NO_LEADER: Problem = {
  Subject: 'managers',
  State: 'pending',
  Reason: 'no leader has been elected',
  Advice: "an election takes a few seconds; if this persists, read the managers' logs",
}

interface SwarmObjects {
  readonly nodes: readonly NodeJson[]
  readonly services: readonly ServiceJson[]
  readonly tasks: readonly TaskJson[]
}

export function swarmReport(
  info: InfoJson,
  { nodes, services, tasks }: SwarmObjects,
  nowMs: number,
): Report {
  const managers = nodes.filter(({ ManagerStatus: manager }) => manager !== undefined)
  const unreachable = managers
    .filter(({ ManagerStatus }) => ManagerStatus?.Reachability !== 'reachable')
    .toSorted(byHostname)
    .map(({ Description }) => Description.Hostname)
  const quorum = Math.floor(managers.length / 2) + 1
  const failureTolerance = managers.length - unreachable.length - quorum
  const hasQuorum = failureTolerance >= 0
  const leader = managers.find(({ ManagerStatus }) => ManagerStatus?.Leader === true)
  const ready = nodes.filter(({ Status }) => Status.State === 'ready')
  const byService = Map.groupBy(tasks, ({ ServiceID }) => ServiceID)
  const serviceProblems = services.flatMap((service) => {
    return serviceProblem(service, { tasks: byService.get(service.ID) ?? [], nowMs }) ?? []
  })
  // Without a quorum, this node's copy of the swarm's state receives no updates.
  const describeCount = (count: string): string =>
    hasQuorum ? count : `unknown (${count} at last contact)`
  const noLeader = hasQuorum ? 'none (the swarm cannot be changed)' : 'unknown'
  return {
    Swarm: `${pluralise(nodes.length, 'node')}, ${pluralise(managers.length, 'manager')}`,
    Leader: leader?.Description.Hostname ?? noLeader,
    Nodes: describeCount(`${ready.length}/${nodes.length} ready`),
    Services: describeCount(
      `${services.length - serviceProblems.length}/${services.length} converged`,
    ),
    Problems: [
      ...(info.Swarm.Error === ''
        ? []
        : [{ Subject: info.Name, State: 'error', Reason: info.Swarm.Error, Advice: 'skein info' }]),
      ...(managers.length === 1 && nodes.length === 1
        ? []
        : quorumProblem(failureTolerance, managers.length, unreachable)),
      ...(hasQuorum && leader === undefined ? [NO_LEADER] : []),
      ...nodes.toSorted(byHostname).flatMap((node) => nodeProblem(node, { hasQuorum })),
      ...volumeMoveProblems(services, tasks),
      ...serviceProblems.toSorted((a, b) => byName(a.Subject, b.Subject)),
    ],
  }
}

function byHostname({ Description: first }: NodeJson, { Description: second }: NodeJson): number {
  return byName(first.Hostname, second.Hostname)
}

/**
 * Reports a problem if the managers have lost their quorum or one more failure would lose it.
 * @param failureTolerance number of managers that can fail before quorum is lost
 * @param unreachable hostnames of the managers that this node cannot reach
 */
function quorumProblem(
  failureTolerance: number,
  count: number,
  unreachable: readonly string[],
): Problem[] {
  if (failureTolerance > 0) return []
  const Subject = 'managers'
  if (failureTolerance < 0) {
    // This node cannot tell whether the other managers are down or merely unreachable from here.
    // Forcing a new cluster while they still have a quorum would split the swarm.
    const Reason =
      `this node cannot reach a majority of the managers (unreachable: ${unreachable.join(', ')}); ` +
      'services keep running, but the swarm cannot be changed from here'
    const Advice =
      "check this node's network, and run skein status on another manager; " +
      'if the managers are down, start them; ' +
      'only if they are gone for good: skein swarm init --force-new-cluster'
    return [{ Subject, State: 'down', Reason, Advice }]
  }
  const Reason =
    count === 1
      ? 'the swarm has only one manager'
      : `${count - unreachable.length} of ${count} managers are reachable; ` +
        'one more failure loses the quorum'
  const Advice =
    count < 3
      ? 'run at least three managers: skein node promote NODE'
      : 'bring the unreachable managers back'
  const problem = { Subject, State: 'at risk', Reason, Advice }
  return [unreachable.length === 0 ? { ...problem, Intended: true } : problem]
}

function nodeProblem(
  { Description, Status, Spec }: NodeJson,
  { hasQuorum }: { readonly hasQuorum: boolean },
): Problem[] {
  const Subject = Description.Hostname
  const { State, Message = '', Refuses } = Status
  if (State !== 'ready') {
    const demote = Spec.Role === 'manager' ? `skein node demote ${Subject}, then ` : ''
    const removal = `if it is gone for good: ${demote}skein node rm --force ${Subject}`
    // Removing a node requires a quorum.
    const Advice = hasQuorum ? `start the node; ${removal}` : 'start the node'
    return [{ Subject, State, Reason: Message, Advice }]
  }
  if (Refuses !== undefined) {
    return [{ Subject, State: 'pending', Reason: Refuses, Advice: `skein node inspect ${Subject}` }]
  }
  if (Spec.Availability === 'active') return []
  const Advice = `skein node update --availability active ${Subject}`
  const Reason =
    Spec.Availability === 'drain'
      ? 'the node is drained, so it runs no tasks'
      : 'the node is paused, so it accepts no new tasks'
  return [{ Subject, State: Spec.Availability, Reason, Advice, Intended: true }]
}

/**
 * Reports tasks that moved to another node and run without their slot's volume data. Returns one
 * problem per affected service.
 */
function volumeMoveProblems(
  services: readonly ServiceJson[],
  tasks: readonly TaskJson[],
): Problem[] {
  const moved = tasks.filter((task) => task.SkeinVolumeMove !== undefined)
  const byService = Map.groupBy(moved, (task) => task.ServiceID)
  const problems = services.flatMap(({ ID, Spec: { Name: name, Mode: mode, Labels: labels } }) => {
    const move = byService.get(ID)?.[0]?.SkeinVolumeMove
    if (move === undefined) return []
    // Moving back also requires unpinning the service, because a pinned task would keep waiting for
    // the node that it moved to.
    const unpin = labels?.['skein.volumes'] === 'pin' ? ' --label-rm skein.volumes' : ''
    const moveBackFlags = `--constraint-add node.id==${move.NodeID}${unpin}`
    // Suggest moving back only if there is one replica, because the constraint would apply to every
    // replica.
    const alternative =
      (mode?.Replicated?.Replicas ?? 1) === 1
        ? `to move back: skein service update ${moveBackFlags} ${name}`
        : `to see all tasks: skein service ps ${name}`
    const Advice = `to accept: skein service accept-volumes ${name}; ${alternative}`
    return [{ Subject: name, State: 'moved', Reason: move.Message, Advice }]
  })
  return problems.toSorted((a, b) => byName(a.Subject, b.Subject))
}

function reportText(report: Report, colourise: (text: string) => string): string {
  const summaryLines = (['Swarm', 'Leader', 'Nodes', 'Services'] as const)
    .filter((name) => report[name] !== '')
    .map((name) => `${`${name}:`.padEnd(10)}${colourise(report[name])}\n`)
  const problemLines = report.Problems.slice(0, PROBLEMS_MAX).map(
    ({ Subject, State, Reason, Advice }) => {
      const reason = Reason === '' ? '' : `: ${truncate(Reason, REASON_LENGTH_MAX)}`
      return `\n${Subject} ${colourise(State)}${reason}\n${Advice === '' ? '' : `  → ${Advice}\n`}`
    },
  )
  const hiddenCount = report.Problems.length - problemLines.length
  const footer = hiddenCount > 0 ? `\nand ${hiddenCount} more: skein status --json\n` : ''
  return summaryLines.join('') + problemLines.join('') + footer
}
