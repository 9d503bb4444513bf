/** Reports what nodes cannot do: limitations, failures, and loops that keep failing. */
import { byName, nameList } from '../../base/wording.ts'
import { affectsAny, serviceNeeds, type ServiceNeeds } from '../../control/commands/limitations.ts'
import { isUnassigned, shouldRun } from '../../control/model/task-state.ts'
import { limitationsOf, type Limitation } from '../../store/tables/node-limitations.ts'
import { failingLoopsOf, type FailingLoop, type Node } from '../../store/tables/nodes.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from './problem.ts'
import type { ProblemSources } from './store-facts.ts'

interface Workload extends ServiceNeeds {
  readonly id: string
  readonly name: string
}

export function limitationProblems(
  sources: ProblemSources,
  store: StoreView,
  nodes: readonly Node[],
): Problem[] {
  const { nodeId, failure } = sources.swarm.status()
  // This node's own record is out of date while it cannot write to the store. If the whole member
  // has failed, so do its loops, and `node-error` already gives the cause.
  const own = failure !== undefined ? [] : sources.context()?.failingLoops?.()
  const failing = nodes.flatMap(
    (node) => loopProblem(node, node.id === nodeId ? own : undefined) ?? [],
  )
  const { limitations = [] } = sources.describe()
  const current = nodes.flatMap((node) => {
    if (node.id === nodeId) return { ...node, description: { ...node.description, limitations } }
    return node.status.state === 'ready' ? node : []
  })
  const limited = current.filter(({ description }) => limitationsOf(description).length > 0)
  if (limited.length === 0) return failing
  const workloads = store
    .list('services')
    .map(({ id, spec }) => ({ id, name: spec.Name, ...serviceNeeds(store, spec) }))
  return [...failing, ...limited.flatMap((node) => problemsOf(store, node, workloads))]
}

function loopProblem(
  { id, description, status }: Node,
  own?: readonly FailingLoop[],
): Problem | undefined {
  const loops = own ?? (status.state === 'ready' ? failingLoopsOf(description) : [])
  if (loops.length === 0) return undefined
  return {
    Kind: 'loop-failing',
    SubjectID: id,
    Subject: description.hostname,
    State: 'at risk',
    Reason: loops
      .map(({ name, error }) => `the loop for ${name} keeps failing: ${error}`)
      .join('; '),
    Advice: `the node keeps retrying; see the daemon's log on ${description.hostname}`,
  }
}

function problemsOf(store: StoreView, node: Node, workloads: readonly Workload[]): Problem[] {
  const relevant = limitationsOf(node.description)
    .map((limitation) => ({ ...limitation, users: affected(store, node, limitation, workloads) }))
    .filter(
      ({ users, isFailure, affects }) => users.length > 0 || (isFailure && affects.length === 0),
    )
  const groups = Map.groupBy(relevant, ({ isFailure }) => isFailure === true)
  return [...groups].map(([isFailure, all]) => {
    const unexpected = all.filter(({ isExpected }) => isExpected !== true)
    const shown = unexpected.length > 0 ? unexpected : all
    const reasons = shown.map(({ message, users }) => {
      const names = users.map(({ name }) => name).toSorted(byName)
      return names.length === 0 ? message : `${message} (affects ${nameList(names)})`
    })
    const unserved = shown.filter(isPortFailure).flatMap(({ users }) => users)
    return {
      Kind: isFailure ? 'node-degraded' : 'node-limited',
      SubjectID: node.id,
      Subject: node.description.hostname,
      State: isFailure ? 'error' : 'at risk',
      Reason: reasons.join('; '),
      Advice: joinAdvice(shown),
      ServiceIDs: idsOf(shown.flatMap(({ users }) => users)),
      ...(unserved.length > 0 && { UnservedServiceIDs: idsOf(unserved) }),
      ...(unexpected.length === 0 && { Intended: true }),
    }
  })
}

/** Keeps only the first command. The next one appears once that limitation is gone. */
function joinAdvice(limitations: readonly Limitation[]): string {
  const all = [...new Set(limitations.map(({ advice }) => advice))]
  const commands = all.filter((advice) => /\bskein /.test(advice))
  return [...all.filter((advice) => !commands.includes(advice)), ...commands.slice(0, 1)].join('; ')
}

/** Failures that name no services, such as a fault in the data plane, may leave ports working. */
function isPortFailure({ isFailure, affects, services }: Limitation): boolean {
  return isFailure === true && services !== undefined && affects.includes('published-ports')
}

function idsOf(workloads: readonly Workload[]): string[] {
  return [...new Set(workloads.map(({ id }) => id))]
}

/** Returns the services that a limitation affects. */
function affected(
  store: StoreView,
  node: Node,
  limitation: Limitation,
  workloads: readonly Workload[],
): Workload[] {
  const candidates = workloads.filter(
    ({ id, ofOwnNodes }) =>
      affectsAny(limitation, ofOwnNodes) && (limitation.services?.includes(id) ?? true),
  )
  if (candidates.length === 0) return []
  const tasks = store
    .find('tasks', 'nodeId', node.id)
    .filter((task) => shouldRun(task) && !isUnassigned(task) && !isTerminal(task.status.state))
  const present = new Set(tasks.map(({ serviceId }) => serviceId))
  return candidates.filter(
    ({ id, ofAllNodes }) => present.has(id) || affectsAny(limitation, ofAllNodes),
  )
}
