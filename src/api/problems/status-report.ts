/** Assembles the response of `GET /skein/status`: a summary of the swarm, and its problems. */
import { byName, pluralise } from '../../base/wording.ts'
import type { LocalFacts, NodeFacts, ServiceFacts, TaskFacts } from './facts.ts'
import {
  leaderUnreachable,
  localProblems,
  managerErrors,
  nodeProblems,
  quorumLost,
  quorumOf,
  quorumProblems,
  type Quorum,
} from './node-problems.ts'
import type { Problem } from './problem.ts'
import { serviceHealth, type ServiceHealth } from './service-problems.ts'
import type { SiteJson } from './site-summaries.ts'
import type { CheckResult } from './feature-problems.ts'
import type { StandbyJson } from '../standbys/standby-json.ts'

/** A summary line is empty if this node knows nothing about its topic. */
export interface StatusReport {
  readonly Swarm: string
  readonly Leader: string
  readonly Nodes: string
  readonly Services: string
  /** Absent if no node has a site, or if this node knows only its own state. */
  readonly Sites?: readonly SiteJson[]
  /** Absent if there are none. A worker lists only those of its own site. */
  readonly Standbys?: readonly StandbyJson[]
  /** Causes come before their effects: first managers, then sites, nodes, images and services. */
  readonly Problems: readonly Problem[]
}

const MEMBERSHIP_BY_STATE: Readonly<Record<string, string>> = {
  active: 'is a worker',
  inactive: 'is not part of a swarm',
  pending: 'is joining or leaving a swarm',
  locked: 'is part of a swarm, but must be unlocked',
  error: 'is part of a swarm, but an error keeps it from participating',
}

/** Builds the report for a node that is not a manager and knows only its own state. */
export function localReport(local: LocalFacts): StatusReport {
  const { LocalNodeState: state, RemoteManagers: managers } = local.Swarm
  const addresses = (managers ?? []).map(({ Addr: address }) => address).join(', ')
  return {
    Swarm: `${local.Name} ${MEMBERSHIP_BY_STATE[state] ?? `is in the ${state} state`}`,
    Leader: state === 'active' ? `unknown; run skein status on a manager (${addresses})` : '',
    Nodes: '',
    Services: '',
    Problems: localProblems(local),
  }
}

export interface SwarmFacts {
  readonly nodes: readonly NodeFacts[]
  readonly services: readonly ServiceHealth[]
  /** The problems of nodes that `NodeFacts` do not show. */
  readonly moreNodeProblems?: readonly Problem[]
  readonly imageProblems: readonly Problem[]
  readonly standbys?: readonly StandbyJson[]
  readonly checks?: readonly CheckResult[]
  /** Lists the kinds of work that stop without a quorum, as plural nouns. */
  readonly leaderWork?: () => readonly string[]
}

/** Builds the report for a manager. */
export function swarmReport(local: LocalFacts, facts: SwarmFacts, nowMs: number): StatusReport {
  const quorum = quorumOf(facts.nodes)
  const hasQuorum = quorum.tolerance >= 0
  const report = replicaReport(facts, { quorum, hasQuorum, nowMs })
  const managerProblems = hasQuorum
    ? quorumProblems(quorum, facts.nodes.length, nowMs)
    : [quorumLost(quorum, facts.leaderWork?.() ?? [])]
  return { ...report, Problems: [...managerErrors(local), ...managerProblems, ...report.Problems] }
}

/**
 * Builds a report from a worker's replica. A worker has no links to most managers, so it knows
 * whether it has a leader, but not whether the managers have a quorum.
 */
export function workerReport(local: LocalFacts, facts: SwarmFacts, nowMs: number): StatusReport {
  const quorum = quorumOf(facts.nodes)
  const hasLeader = quorum.leader !== undefined
  const report = replicaReport(facts, { quorum, hasQuorum: hasLeader, nowMs })
  // A worker that is cut off cannot update its record, so it may know more about its own disk.
  const own = localProblems(local).filter(({ Kind, SubjectID }) => {
    return !report.Problems.some((other) => other.Kind === Kind && other.SubjectID === SubjectID)
  })
  return {
    ...report,
    Problems: [...(hasLeader ? [] : [leaderUnreachable(local)]), ...own, ...report.Problems],
  }
}

interface ReportContext {
  readonly quorum: Quorum
  readonly hasQuorum: boolean
  readonly nowMs: number
}

/** Builds the summary, and lists the problems of nodes, images and services. */
function replicaReport(facts: SwarmFacts, context: ReportContext): StatusReport {
  const { nodes, services, imageProblems, checks = [], standbys = [] } = facts
  const causes = checks.flatMap(({ isCause, problems }) => (isCause ? problems : []))
  const { quorum, hasQuorum } = context
  const ready = nodes.filter(({ Status }) => Status.State === 'ready')
  const converged = services.filter(({ isConverged }) => isConverged)
  const serviceProblems = services.flatMap(({ problems }) => problems).toSorted(bySubject)
  // Without a quorum, this node's copy of the swarm's state receives no updates.
  const describeCount = (count: string): string =>
    hasQuorum ? count : `unknown (${count} at last contact)`
  const byHostname = Map.groupBy(nodes, ({ Description }) => Description.Hostname)
  const problemsOf = (node: NodeFacts): Problem[] => {
    const hasNamesake = byHostname.get(node.Description.Hostname)?.length !== 1
    return nodeProblems(node, { ...context, hasNamesake })
  }
  const noLeader = hasQuorum ? 'none (the swarm cannot be changed)' : 'unknown'
  return {
    Swarm: `${pluralise(nodes.length, 'node')}, ${pluralise(quorum.managers.length, 'manager')}`,
    Leader: quorum.leader?.Description.Hostname ?? noLeader,
    Nodes: describeCount(`${ready.length}/${nodes.length} ready`),
    Services: describeCount(`${converged.length}/${services.length} converged`),
    ...(standbys.length > 0 && { Standbys: standbys }),
    Problems: [
      ...nodes.flatMap(problemsOf).toSorted(bySubject),
      ...(facts.moreNodeProblems ?? []).toSorted(bySubject),
      ...[...imageProblems, ...causes].toSorted(bySubject),
      ...serviceProblems.filter(concernsData),
      ...serviceProblems.filter((problem) => !concernsData(problem)),
      ...checks.flatMap(({ isCause, problems }) => (isCause ? [] : problems.toSorted(bySubject))),
    ],
  }
}

function concernsData({ Kind }: Problem): boolean {
  return Kind === 'volume-missing' || Kind === 'volume-moved'
}

interface SwarmObjects {
  readonly nodes: readonly NodeFacts[]
  readonly services: readonly ServiceFacts[]
  readonly tasks: readonly TaskFacts[]
}

/** Builds a manager's report from the objects of Docker's API, which say nothing about images. */
export function reportFromObjects(
  local: LocalFacts,
  { nodes, services, tasks }: SwarmObjects,
  nowMs: number,
): StatusReport {
  const byService = Map.groupBy(tasks, ({ ServiceID }) => ServiceID)
  const down = new Set(nodes.filter(({ Status }) => Status.State === 'down').map(({ ID }) => ID))
  const isNodeDown = (nodeId: string): boolean => down.has(nodeId)
  const health = services.map((service) => {
    return serviceHealth(service, { tasks: byService.get(service.ID) ?? [], isNodeDown, nowMs })
  })
  return swarmReport(local, { nodes, services: health, imageProblems: [] }, nowMs)
}

function bySubject(a: Problem, b: Problem): number {
  return byName(a.Subject, b.Subject)
}
