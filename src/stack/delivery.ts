/**
 * Checks that converged services also work, using the swarm's list of problems.
 *
 * A deployment fails only if a running service has a port that no node serves. If any node serves
 * it, or a node that is down may, the problem is only shown, because failing would let one machine
 * block every update. Daemons before 0.5.0 do not say which services a node's failure affects, so
 * their nodes' failures are shown, but fail nothing.
 */
import type { NodeJson } from '../api/nodes/node-json.ts'
import type { Problem } from '../api/problems/problem.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import type { TaskJson } from '../api/services/task-json.ts'
import { at } from '../base/assert.ts'
import { printableLine } from '../base/printable.ts'
import { nameList } from '../base/wording.ts'
import { filterQuery, type SwarmApi } from '../client/swarm-api.ts'

/** How long the nodes get to report. Slower ones are judged by their last report. */
const CONFIRM_TIMEOUT_MS = 2_000

/** The kinds that a deployment already warns about, when it starts or when it has converged. */
const WARNED_KINDS = new Set(['node-limited', 'service-held', 'task-problem', 'update-outstanding'])

export interface Delivery {
  /** Printable lines with the services' problems, apart from those in `undelivered`. */
  readonly problems: string[]
  /** Printable lines with the problems that make the deployment fail. */
  readonly undelivered: string[]
}

/** Call it once the services have converged. @throws ApiError */
export async function checkDelivery(
  api: SwarmApi,
  serviceIds: readonly string[],
): Promise<Delivery> {
  if (serviceIds.length === 0) return { problems: [], undelivered: [] }
  const services = await api.services(filterQuery({ id: serviceIds }))
  const hasPorts = services.some(({ Endpoint }) => (Endpoint.Ports ?? []).length > 0)
  const report = (hasPorts ? await confirmedStatus(api) : undefined) ?? (await api.status())
  const problems = (report?.Problems ?? []).filter((problem) => isRelevant(problem, services))
  const fatal = await fatalProblems(api, services, problems)
  return {
    problems: problemLines(problems.filter((problem) => !fatal.includes(problem))),
    undelivered: problemLines(fatal),
  }
}

/** Nodes delay their reports about ports, so they are asked first. Undefined after a timeout. */
async function confirmedStatus(api: SwarmApi): ReturnType<SwarmApi['status']> {
  const signal = AbortSignal.timeout(CONFIRM_TIMEOUT_MS)
  try {
    return await api.status({ confirm: 'always' }, signal)
  } catch (error) {
    if (signal.aborted) return undefined
    throw error
  }
}

function isRelevant(problem: Problem, services: readonly ServiceJson[]): boolean {
  const { Kind: kind, SubjectID, ServiceIDs: affected = [SubjectID] } = problem
  if (problem.Intended || WARNED_KINDS.has(kind) || kind.startsWith('deployment-')) return false
  if (kind === 'node-degraded' && problem.ServiceIDs === undefined) return true
  // The warning about sites without a usable node says the same.
  const hasVacancy = ({ SkeinSites }: ServiceJson): boolean =>
    kind === 'replicas-missing' && SkeinSites?.Message !== undefined
  return services.some((service) => affected.includes(service.ID) && !hasVacancy(service))
}

/** Returns the problems that leave a port of one of the services without any node to serve it. */
async function fatalProblems(
  api: SwarmApi,
  services: readonly ServiceJson[],
  problems: readonly Problem[],
): Promise<Problem[]> {
  const causesFor = ({ ID }: ServiceJson): Problem[] =>
    problems.filter(({ Kind, SubjectID, UnservedServiceIDs = [] }) =>
      Kind === 'port-unserved' ? SubjectID === ID : UnservedServiceIDs.includes(ID),
    )
  const suspects = services.filter((service) => causesFor(service).length > 0)
  if (suspects.length === 0) return []
  const [nodes, tasks] = await Promise.all([
    api.nodes(),
    api.tasks(filterQuery({ service: suspects.map(({ ID }) => ID) })),
  ])
  const fatal = suspects.flatMap((service) => {
    const causes = causesFor(service)
    const failing = new Set(causes.map(({ SubjectID }) => SubjectID))
    return hasUnservedPort(service, { nodes, tasks, failing }) ? causes : []
  })
  return [...new Set(fatal)]
}

interface Servers {
  readonly nodes: readonly NodeJson[]
  readonly tasks: readonly TaskJson[]
  /** The IDs of the nodes that cannot open one of the service's ports. */
  readonly failing: ReadonlySet<string>
}

function hasUnservedPort(service: ServiceJson, { nodes, tasks, failing }: Servers): boolean {
  const hosts = tasks
    .filter(({ ServiceID, Status }) => ServiceID === service.ID && Status.State === 'running')
    .map(({ NodeID }) => NodeID)
  if (hosts.length === 0) return false
  return (service.Endpoint.Ports ?? []).some(({ PublishMode, SkeinUnservedNodes = [] }) =>
    nodes
      .filter(({ ID }) => PublishMode !== 'host' || hosts.includes(ID))
      .filter(({ Description }) => !SkeinUnservedNodes.includes(Description.Hostname))
      .every(({ ID }) => failing.has(ID)),
  )
}

/** Many nodes can have the same problem, and then share a line. */
function problemLines(problems: readonly Problem[]): string[] {
  const groups = Map.groupBy(problems, ({ Reason, Advice }) => `${Reason}\n${Advice}`)
  return [...groups.values()].map((group) => {
    const { Kind, Reason, Advice } = at(group, 0)
    const names = nameList(group.map(({ Subject }) => Subject))
    const subject =
      Kind === 'node-degraded' ? `${group.length === 1 ? 'node' : 'nodes'} ${names}` : names
    return printableLine(`${subject}: ${[Reason, Advice].filter(Boolean).join('; ')}`)
  })
}
