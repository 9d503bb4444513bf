/** Docker's `swarm_*` metrics, and the swarm's services, scheduler and problems. */
import { loadProblemChecks } from '../../../api/problems/feature-problems.ts'
import { statusReport } from '../../../api/problems/list-problems.ts'
import { PROBLEM_KINDS } from '../../../api/problems/problem-kinds.ts'
import { isSiteProblem, withIncluded, type Problem } from '../../../api/problems/problem.ts'
import { serviceCounts } from '../../../control/commands/commands.ts'
import { isJob } from '../../../control/model/service-mode.ts'
import {
  TASK_STATES,
  compareTaskStates,
  isTerminal,
  type Task,
} from '../../../store/tables/tasks.ts'
import { collector, countsBy, gauge, sample } from '../../../monitoring/collector.ts'
import { STACK_LABEL } from '../../../store/specs/spec.ts'
import type { MetricSources } from '../metric-sources.ts'
import { shownTasks } from '../../../store/specs/standby.ts'

/** Docker's states. A Skein node is never `disconnected`. */
const NODE_STATES = ['ready', 'down', 'disconnected', 'unknown']

const UPDATE_STEP_MS = 60_000

function readMembership({ api }: MetricSources) {
  const context = api.context()
  const clusterId = context?.store.cluster()?.id
  const node = context?.store.get('nodes', context.nodeId)
  const isManager = api.swarm.status().controlAvailable
  return { isManager, own: node && clusterId !== undefined ? [{ node, clusterId }] : [] }
}

/** Every node exports these. The series with a node's ID are 1 while it is in a swarm. */
export const membershipMetrics = collector('membership', readMembership, [
  gauge('swarm_node_info{swarm_id,node_id}', 'The IDs of the swarm and this node.', ({ own }) =>
    own.map(({ node, clusterId }) => sample({ swarm_id: clusterId, node_id: node.id }, 1)),
  ),
  gauge('swarm_node_manager', '1 on a manager, otherwise 0.', ({ isManager }) => Number(isManager)),
  gauge(
    'node_meta{node_id,node_name,container_label_com_docker_swarm_node_id}',
    "This node's ID and name, which Swarm dashboards join on.",
    ({ own }) =>
      own.map(({ node: { id, description } }) => {
        const labels = { node_id: id, node_name: description.hostname }
        return sample({ ...labels, container_label_com_docker_swarm_node_id: id }, 1)
      }),
  ),
  gauge(
    'skein_node_info{node_id,node_name,role}',
    'The ID, name and role of this node.',
    ({ own, isManager }) =>
      own.map(({ node }) => {
        const role = isManager ? 'manager' : 'worker'
        return sample({ node_id: node.id, node_name: node.description.hostname, role }, 1)
      }),
  ),
])

/** Leaves out a replica that an update is replacing, unless that is taking too long. */
async function readProblems({ api }: MetricSources) {
  const declared = api.features.flatMap(({ problems }) => problems?.kinds ?? [])
  await loadProblemChecks(api)
  const { Problems, Sites: sites = [] } = statusReport(api)
  const listed = Problems.filter(({ AwaitedTask, Since = '' }) => {
    return AwaitedTask === undefined || !(api.clock.wallMs() - Date.parse(Since) < UPDATE_STEP_MS)
  })
  const included = withIncluded(listed)
    .slice(listed.length)
    .filter((problem) => !isSiteProblem(problem))
  return { listed, included, sites, known: [...PROBLEM_KINDS, ...declared] }
}

function kindsOf(problems: readonly Problem[]): string[] {
  return problems.filter(({ Intended }) => Intended !== true).map(({ Kind }) => Kind)
}

/**
 * A manager counts the problems and sites of the swarm, and a worker only its own problems.
 * Intended problems are left out, and so is a replica that an update has just begun to replace.
 */
export const problemMetrics = collector('problems', readProblems, [
  gauge(
    'skein_problems{kind}',
    'Problems that "skein status" reports, by kind.',
    ({ listed, included, known }) => countsBy('kind', known, kindsOf([...listed, ...included])),
  ),
  gauge(
    'skein_problems_included{kind}',
    'The part of skein_problems that offline sites explain, by kind.',
    ({ included }) => countsBy('kind', [...new Set(kindsOf(included))], kindsOf(included)),
  ),
  gauge('skein_site_nodes{site}', 'Nodes at each site.', ({ sites }) =>
    sites.map(({ Name, Nodes }) => sample({ site: Name }, Nodes)),
  ),
  gauge('skein_site_nodes_ready{site}', 'Ready nodes at each site.', ({ sites }) =>
    sites.map(({ Name, ReadyNodes }) => sample({ site: Name }, ReadyNodes)),
  ),
])

function readManager(sources: MetricSources) {
  const { swarm, clock } = sources.api
  const member = sources.member()
  const { controlAvailable, failure } = swarm.status()
  // The replica of a node that no longer takes part in the swarm is stale.
  if (member === undefined || !controlAvailable || failure !== undefined) return undefined
  const { store, nodeId } = member
  const tasks = shownTasks(store.list('tasks'))
  const services = store.list('services')
  const replicas = services
    .filter(({ spec }) => !isJob(spec))
    .map((service) => {
      const { Name: name, Labels: labels } = service.spec
      const stack = labels?.[STACK_LABEL] ?? ''
      return {
        labels: { service: name, ...(stack !== '' && { stack }) },
        ...serviceCounts(store, service),
      }
    })
  const isLeader = swarm.leaderId() === nodeId
  const waiting = tasks.filter(isWaiting)
  return { store, tasks, services, replicas, isLeader, waiting, nowMs: clock.wallMs() }
}

function isWaiting({ status, desiredState }: Task): boolean {
  return compareTaskStates(status.state, 'assigned') < 0 && !isTerminal(desiredState)
}

/** Only managers export these. The counts of replicas leave out jobs. */
export const managerMetrics = collector('manager', readManager, [
  gauge('swarm_manager_leader', '1 on the leader, otherwise 0.', ({ isLeader }) =>
    Number(isLeader),
  ),
  gauge('swarm_manager_nodes{state}', 'Nodes in each state.', ({ store }) => {
    const states = store.list('nodes').map(({ status }) => status.state)
    return countsBy('state', NODE_STATES, states)
  }),
  gauge('swarm_manager_services_total', 'Number of services.', ({ services }) => services.length),
  gauge('swarm_manager_tasks_total{state}', 'Tasks in each state.', ({ tasks }) => {
    const states = tasks.map(({ status }) => status.state)
    return countsBy('state', TASK_STATES, states)
  }),
  gauge(
    'swarm_manager_networks_total',
    'Number of swarm networks.',
    ({ store }) => store.list('networks').length,
  ),
  gauge(
    'swarm_manager_secrets_total',
    'Number of secrets.',
    ({ store }) => store.list('secrets').length,
  ),
  gauge(
    'swarm_manager_configs_total',
    'Number of configs.',
    ({ store }) => store.list('configs').length,
  ),
  gauge(
    'skein_service_replicas_desired{service,stack}',
    'Tasks that should be running.',
    ({ replicas }) => replicas.map(({ labels, desiredTasks }) => sample(labels, desiredTasks)),
  ),
  gauge(
    'skein_service_replicas_running{service,stack}',
    'Tasks that are running.',
    ({ replicas }) => replicas.map(({ labels, runningTasks }) => sample(labels, runningTasks)),
  ),
  gauge(
    'skein_scheduler_pending_tasks',
    'Tasks that are waiting for a node.',
    ({ waiting }) => waiting.length,
  ),
  gauge(
    'skein_scheduler_unschedulable_tasks',
    'Waiting tasks for which the scheduler has found no suitable node.',
    ({ waiting }) => waiting.filter(({ status }) => status.err !== undefined).length,
  ),
  gauge(
    'skein_scheduler_longest_wait_seconds',
    'Age of the oldest waiting task, or 0 if there is none.',
    ({ waiting, nowMs }) =>
      waiting.reduce((age, { meta }) => Math.max(age, nowMs - Date.parse(meta.createdAt)), 0) /
      1000,
  ),
])
