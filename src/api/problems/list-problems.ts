/** Derives the problems from this node's replica and its own state, without the data key. */
import { nodeReference, withHostnames } from '../../control/volumes/move-text.ts'
import type { StoreView } from '../../store/view.ts'
import { copyProgress } from './copy-progress.ts'
import { imageProblems } from './image-problems.ts'
import { limitationProblems } from './limitation-problems.ts'
import { portProblems } from './port-problems.ts'
import type { Problem } from './problem.ts'
import { ServiceHealthCache } from './service-health-cache.ts'
import { localReport, swarmReport, workerReport } from './status-report.ts'
import type { StatusReport, SwarmFacts } from './status-report.ts'
import { localFacts, nodeFacts, type ProblemSources } from './store-facts.ts'
import { drainJson } from '../nodes/drain-json.ts'
import { loadProblemChecks, runProblemChecks } from './feature-problems.ts'
import { describeFeatures } from '../feature.ts'
import type { Unconfirmed } from '../../cluster/interfaces.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { LocalFacts } from './facts.ts'
import { workOfLeader } from './leader-work.ts'
import { cloneProblems, leaderUnreachable, nodeProblems } from './node-problems.ts'
import { unconfirmedProblems } from './unconfirmed-problems.ts'
import { clockProblems, floorProblems } from './clock-problems.ts'
import { repairProblems, targetSummary } from './repair-problems.ts'
import { ownHeldTasks, standbyView } from '../standbys/standby-view.ts'
import { heldProblems } from './held-problems.ts'
import { withSites } from './site-report.ts'
import { mergeProblems } from './traced-problems.ts'

/** The API, metrics and alerts share one cache, so that they agree on when a crash loop ends. */
const caches = new WeakMap<StoreView, ServiceHealthCache>()

/** Returns the swarm's problems on a manager, and only the node's own on any other node. */
export async function listProblems(components: ProblemSources): Promise<readonly Problem[]> {
  await loadProblemChecks(components)
  return statusReport(components).Problems
}

/** Omits the problems of features until the caller has run `loadProblemChecks`. */
export function statusReport(components: ProblemSources, unconfirmed?: Unconfirmed): StatusReport {
  return withNodeNames(components.context()?.store, buildReport(components, unconfirmed))
}

function withNodeNames(store: StoreView | undefined, report: StatusReport): StatusReport {
  if (store === undefined) return report
  const named = (problem: Problem): Problem => ({
    ...problem,
    Reason: withHostnames(store, problem.Reason),
    Advice: withHostnames(store, problem.Advice, (id) => nodeReference(store, id)),
    ...(problem.Includes && { Includes: problem.Includes.map(named) }),
  })
  return { ...report, Problems: report.Problems.map(named) }
}

function buildReport(components: ProblemSources, unconfirmed?: Unconfirmed): StatusReport {
  const local = localFacts(components)
  const store = components.context()?.store
  const { state, failure, controlAvailable, nodeId } = components.swarm.status()
  if (store !== undefined && controlAvailable) {
    const facts = swarmFacts(components, store, unconfirmed)
    const full = groupBySite(
      components,
      store,
      swarmReport(local, facts, components.clock.wallMs()),
    )
    return { ...full, Swarm: full.Swarm + targetSummary(store) }
  }
  const report = localReport(local)
  const self = store?.get('nodes', nodeId)
  const isActive = state === 'active' && failure === undefined
  const contact = isActive ? contactProblems(components, local, self, unconfirmed) : []
  const clones = self ? cloneProblems(nodeFacts(self, components.swarm)) : []
  const limits = store && self ? limitationProblems(components, store, [self]) : []
  const behind = floorProblems(self ? [self] : [], { nodeId, clock: components.clock })
  const held = store ? heldProblems(store, ownHeldTasks(components)) : []
  const { standbys, problems } = standbyView(components).report()
  return {
    ...report,
    ...(standbys.length > 0 && { Standbys: standbys }),
    Problems: [
      ...report.Problems,
      ...clones,
      ...contact,
      ...behind,
      ...limits,
      ...held,
      ...mergeProblems(problems),
    ],
  }
}

/** Reports a worker that does not follow a leader, or that the leader does not count as ready. */
function contactProblems(
  components: ProblemSources,
  local: LocalFacts,
  self: Node | undefined,
  unconfirmed: Unconfirmed | undefined,
): Problem[] {
  const { swarm, clock } = components
  const leaderId = swarm.leaderId()
  const hasLeader = leaderId !== undefined && swarm.reachability(leaderId) === 'reachable'
  if (!hasLeader || self === undefined) return [leaderUnreachable(local)]
  const stored = nodeProblems(nodeFacts(self, swarm), { hasQuorum: true, nowMs: clock.wallMs() })
  return [
    ...stored.filter(({ Kind }) => Kind === 'node-down' || Kind === 'node-refuses-tasks'),
    ...unconfirmedProblems(components, [self], unconfirmed),
  ]
}

/** Like {@link statusReport}, but a worker also reports the problems that its replica shows. */
export function replicaStatusReport(components: ProblemSources): StatusReport {
  const { state, controlAvailable } = components.swarm.status()
  const store = components.context()?.store
  if (store === undefined || state !== 'active' || controlAvailable) return statusReport(components)
  const facts = swarmFacts(components, store)
  const report = workerReport(localFacts(components), facts, components.clock.wallMs())
  return withNodeNames(store, groupBySite(components, store, report))
}

function groupBySite(
  components: ProblemSources,
  store: StoreView,
  report: StatusReport,
): StatusReport {
  const { swarm, clock } = components
  const { shown } = standbyView(components)
  return withSites({ store, swarm, shown, nowMs: clock.wallMs() }, report)
}

function swarmFacts(
  components: ProblemSources,
  store: StoreView,
  unconfirmed?: Unconfirmed,
): SwarmFacts {
  const { swarm, clock, pullPolicy } = components
  const cache = caches.get(store) ?? new ServiceHealthCache({ store, clock })
  caches.set(store, cache)
  const view = standbyView(components)
  const { standbys, problems } = view.report()
  const services = cache.services(view.shown)
  const { nodeId, controlAvailable } = swarm.status()
  const offsets = controlAvailable ? components.context()?.clocks?.offsets() : undefined
  const nodes = store.list('nodes').map((node) => {
    const facts = { ...nodeFacts(node, swarm), drain: drainJson(store, node, clock.wallMs()) }
    // Without a leader, this node cannot update its record.
    return node.id === nodeId
      ? { ...facts, identityProblem: describeFeatures(components.features).identityProblem }
      : facts
  })
  const heldElsewhere = services
    .flatMap(({ held }) => held)
    .filter((task) => task.nodeId !== nodeId)
  const holds = heldProblems(store, [...ownHeldTasks(components), ...heldElsewhere])
  const images = imageProblems(
    { store, pullPolicy, progress: copyProgress(store, clock) },
    services,
  )
  return {
    nodes,
    services,
    moreNodeProblems: [
      ...repairProblems(store),
      ...floorProblems(store.list('nodes'), { nodeId, clock }),
      ...clockProblems(store, offsets ?? [], { nodeId, nowMs: clock.wallMs() }),
      ...unconfirmedProblems(components, store.list('nodes'), unconfirmed),
      ...limitationProblems(components, store, store.list('nodes')),
    ],
    imageProblems: images,
    standbys,
    leaderWork: () => workOfLeader(store),
    checks: [
      { isCause: true, problems: holds },
      { problems },
      { problems: portProblems(store) },
      ...runProblemChecks(store, clock.wallMs()),
    ],
  }
}
