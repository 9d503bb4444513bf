/**
 * Adds the sites to a report, and replaces the problems that an outage of a site explains with one
 * problem that includes them. A check takes part by setting `dependsOn` on its problems.
 */
import { byName } from '../../base/wording.ts'
import { findOutage, isSilent, type Outage } from '../../control/model/site-outages.ts'
import { meteredHeartbeatMs } from '../../mesh/links/heartbeat-intervals.ts'
import { isMetered, siteOf } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { linkProblem } from '../nodes/node-json.ts'
import type { Problem } from './problem.ts'
import { isLeaderless } from './severity.ts'
import { allSitesProblem, hostnames, outageState, siteProblem } from './site-problems.ts'
import type { Incident } from './site-problems.ts'
import { Shortfall, isShortfall, type ShortfallSources } from './site-shortfalls.ts'
import type { SiteJson } from './site-summaries.ts'
import { vacantSites } from './site-vacancies.ts'
import type { StatusReport } from './status-report.ts'
import type { ProblemSources } from './store-facts.ts'
import { mergeProblems, type TracedProblem } from './traced-problems.ts'

/** From this many sites, losing all at once is more likely to be the managers' own outage. */
const ALL_SITES_MIN = 3

/** How long an alert about a lost node waits for the rest of its site to follow. */
const FOLLOW_MS = 15_000

interface Sources extends ShortfallSources {
  readonly swarm: ProblemSources['swarm']
}

export function withSites(sources: Sources, report: StatusReport): StatusReport {
  const nodes = sources.store.list('nodes').filter((node) => siteOf(node) !== '')
  if (nodes.length === 0) return { ...report, Problems: mergeProblems(report.Problems) }
  const sites = new Sites(sources, nodes, report.Problems)
  const { Problems, ...summary } = report
  return { ...summary, Sites: sites.summaries(), Problems: sites.group(Problems) }
}

class Sites {
  readonly #sources: Sources
  readonly #hasLeader: boolean
  /** The nodes of each site, in the order of the sites' names. */
  readonly #nodes: ReadonlyMap<string, readonly Node[]>
  readonly #unreachable: ReadonlySet<string>
  readonly #outages = new Map<string, Outage>()
  /** Node ID → site, for the nodes in {@link #outages}. */
  readonly #offline = new Map<string, string>()
  /** The other lost nodes, whose sites may be about to follow. */
  readonly #early: ReadonlyMap<string, Node>

  constructor(sources: Sources, stored: readonly Node[], problems: readonly Problem[]) {
    const { swarm, nowMs } = sources
    const nodes = stored.map((node) => {
      const message = linkProblem(swarm.linkState?.(node.id))
      return message === undefined ? node : { ...node, status: { ...node.status, message } }
    })
    this.#sources = sources
    this.#hasLeader = !problems.some(({ Kind }) => isLeaderless({ kind: Kind }))
    this.#nodes = new Map([...Map.groupBy(nodes, siteOf)].toSorted(([a], [b]) => byName(a, b)))
    const { nodeId } = swarm.status()
    const unconfirmed = problems.filter(({ Kind }) => Kind === 'node-unconfirmed')
    const unreachable = new Set(unconfirmed.map(({ SubjectID }) => SubjectID))
    unreachable.delete(nodeId)
    this.#unreachable = unreachable
    for (const [site, members] of this.#nodes) {
      const outage = findOutage(members, { unreachable, nowMs })
      if (outage !== undefined) this.#outages.set(site, outage)
      for (const { id } of outage?.nodes ?? []) this.#offline.set(id, site)
    }
    const early = nodes
      .filter((node) => isSilent(node) || unreachable.has(node.id))
      .filter((node) => !this.#outages.has(siteOf(node)))
    this.#early = new Map(early.map((node) => [node.id, node]))
  }

  summaries(): SiteJson[] {
    return [...this.#nodes].map(([Name, nodes]) => {
      const DownNodes = hostnames(nodes.filter(({ status }) => status.state !== 'ready'))
      const counts = { Nodes: nodes.length, ReadyNodes: nodes.length - DownNodes.length }
      return { Name, State: this.#stateOf(Name, counts), ...counts, DownNodes }
    })
  }

  #stateOf(site: string, counts: Pick<SiteJson, 'Nodes' | 'ReadyNodes'>): SiteJson['State'] {
    if (!this.#hasLeader) return 'unknown'
    const outage = this.#outages.get(site)
    if (outage !== undefined) return outageState(outage)
    if (counts.ReadyNodes === counts.Nodes) return 'online'
    return counts.ReadyNodes === 0 ? 'offline' : 'degraded'
  }

  /** The sites' problems follow those of the managers, and precede all others. */
  group(problems: readonly TracedProblem[]): Problem[] {
    const vacant = vacantSites(this.#sources, (id) => this.#offline.has(id) || this.#early.has(id))
    const { explained = [], own = [] } = Object.groupBy(
      [...problems.flatMap((problem) => this.#trace(problem)), ...vacant],
      (problem) => (dependsOnlyOn(problem, this.#offline) ? 'explained' : 'own'),
    )
    const merged = mergeProblems(own.map((problem) => this.#withSite(problem)))
    const position = merged.findLastIndex(({ Kind }) => /^(?:quorum-|no-leader)/.test(Kind)) + 1
    return merged.toSpliced(position, 0, ...this.#siteProblems(explained))
  }

  #trace(problem: TracedProblem): TracedProblem[] {
    const { Kind, SubjectID } = problem
    if (Kind === 'node-down' || Kind === 'node-unconfirmed')
      return [{ ...problem, dependsOn: [SubjectID] }]
    const service = this.#sources.store.get('services', SubjectID)
    if (service === undefined || !isShortfall(problem)) return [problem]
    const shortfall = new Shortfall(this.#sources, service, problem)
    const { explained, others } = shortfall.split(new Set(this.#offline.keys()))
    if (this.#early.size === 0) return [...explained, ...others]
    const soon = shortfall.split(new Set([...this.#offline.keys(), ...this.#early.keys()]))
    const causes = soon.others.length > 0 ? [] : soon.explained
    const dependsOn = causes
      .flatMap((each) => each.dependsOn ?? [])
      .filter((id) => this.#early.has(id))
    return [...explained, ...others.map((other) => ({ ...other, dependsOn }))]
  }

  #withSite(problem: TracedProblem): TracedProblem {
    const { store } = this.#sources
    const Site = siteOf(store.get('nodes', problem.SubjectID))
    const located = Site === '' ? problem : { ...problem, Site }
    if (!dependsOnlyOn(problem, this.#early)) return located
    const peers = (problem.dependsOn ?? []).flatMap(
      (id) => this.#nodes.get(siteOf(this.#early.get(id))) ?? [],
    )
    const heartbeatMs = peers.some(isMetered)
      ? meteredHeartbeatMs(store.list('nodes').length - 1)
      : 0
    return { ...located, AlertDelaySeconds: (FOLLOW_MS + heartbeatMs) / 1000 }
  }

  #siteProblems(explained: readonly TracedProblem[]): Problem[] {
    const bySite = Map.groupBy(
      explained.flatMap((problem) => {
        const sites = new Set(problem.dependsOn?.map((id) => this.#offline.get(id)))
        return [...sites].map((site) => ({ site, problem }))
      }),
      ({ site }) => site,
    )
    const sites = [...this.#outages].map(([site, outage]) => {
      const problems = (bySite.get(site) ?? []).map(({ problem }) => problem)
      const incident: Incident = { ...outage, problems }
      return { incident, problem: siteProblem(this.#sources, site, incident) }
    })
    const overall = this.#overallOutage()
    const lost = new Set(overall?.nodes)
    const { together = [], apart = [] } = Object.groupBy(sites, ({ incident }) =>
      incident.nodes.some((node) => lost.has(node)) ? 'together' : 'apart',
    )
    const separate = apart.map(({ problem }) => problem)
    if (overall === undefined || together.length === 0) return separate
    const problems = [...new Set(together.flatMap(({ incident }) => incident.problems))]
    const parts = together.map(({ problem }) => problem)
    return [allSitesProblem(this.#sources, parts, { ...overall, problems }), ...separate]
  }

  /** Treats all the sites without a working manager as one. */
  #overallOutage(): Outage | undefined {
    const unreachable = this.#unreachable
    const isUp = ({ id, status }: Node): boolean => status.state === 'ready' && !unreachable.has(id)
    const remote = [...this.#nodes.values()]
      .filter((nodes) => !nodes.some((node) => node.spec.Role === 'manager' && isUp(node)))
      .flat()
    const outage = findOutage(remote, { unreachable, nowMs: this.#sources.nowMs })
    const involved = new Set([...(outage?.nodes ?? []), ...remote.filter(isUp)].map(siteOf))
    return involved.size >= ALL_SITES_MIN ? outage : undefined
  }
}

function dependsOnlyOn(
  { dependsOn = [] }: TracedProblem,
  nodes: ReadonlyMap<string, unknown>,
): boolean {
  return dependsOn.length > 0 && dependsOn.every((id) => nodes.has(id))
}
