/** Words the problem of a site that is offline, and that of losing all the sites at once. */
import { createHash } from 'node:crypto'
import { byName, nameList, pluralise, shellWord } from '../../base/wording.ts'
import { lostAt, type Outage } from '../../control/model/site-outages.ts'
import { shouldRun } from '../../control/model/task-state.ts'
import { SITE_LABEL } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isSiteProblem, since, type Problem } from './problem.ts'
import { siteTitle } from './site-summaries.ts'
import { mergeProblems, type TracedProblem } from './traced-problems.ts'

const AFFECTED_MAX = 6

export const ALL_SITES = 'sites'

export interface Incident extends Outage {
  /** The problems that the outage explains. */
  readonly problems: readonly TracedProblem[]
}

interface Context {
  readonly store: StoreView
  readonly nowMs: number
}

/** The ID is stored with alerts and in the timeline, so it is short and printable. */
export function siteSubjectId(site: string): string {
  const isPlain = siteTitle(site) === site
  return `site:${isPlain ? site : createHash('sha256').update(site).digest('hex')}`
}

export function siteProblem(context: Context, Site: string, incident: Incident): Problem {
  const { nodes, isEnding } = incident
  const names = nameList(hostnames(nodes))
  const verb = nodes.length === 1 ? 'is' : 'are'
  const cause = isEnding
    ? `the site is back, but ${names} ${verb} still down`
    : `no node of the site is reachable: ${names} ${verb} ${isConfirmed(nodes) ? 'down' : 'silent'}`
  const Subject = siteTitle(Site)
  const filter =
    Subject === Site ? ` --filter ${shellWord(`node.label=${SITE_LABEL}=${Site}`)}` : ''
  const remedy = isEnding ? 'wait for the nodes to start' : "check the site's uplink and power"
  return {
    ...outageProblem(context, incident, cause),
    SubjectID: siteSubjectId(Site),
    Subject,
    Site,
    Advice: `${remedy}; see: skein node ls${filter}`,
  }
}

/** `sites` are the problems that the sites would otherwise have. */
export function allSitesProblem(
  context: Context,
  sites: readonly Problem[],
  incident: Incident,
): Problem {
  const names = nameList(sites.map(({ Subject }) => Subject))
  const cause = incident.isEnding
    ? `the sites are returning, but nodes are still down at ${names}`
    : `all remote sites were lost at once (${names}), so the managers may be cut off themselves`
  const problems = [...sites.map(({ Includes: _includes, ...site }) => site), ...incident.problems]
  return {
    ...outageProblem(context, { ...incident, problems }, cause),
    SubjectID: ALL_SITES,
    Subject: pluralise(sites.length, 'site'),
    Advice: incident.isEnding
      ? 'wait for the nodes to reconnect; see: skein node ls'
      : "check the managers' own uplink and firewall first; see: skein node ls --links",
  }
}

export function outageState({ nodes, isEnding }: Outage): 'offline' | 'returning' | 'unknown' {
  if (isEnding) return 'returning'
  return isConfirmed(nodes) ? 'offline' : 'unknown'
}

export function hostnames(nodes: readonly Node[]): string[] {
  return nodes.map(({ description }) => description.hostname).toSorted(byName)
}

function isConfirmed(nodes: readonly Node[]): boolean {
  return nodes.some(isDown)
}

function isDown({ status }: Node): boolean {
  return status.state === 'down'
}

function outageProblem(
  { store, nowMs }: Context,
  incident: Incident,
  cause: string,
): Omit<Problem, 'SubjectID' | 'Subject' | 'Advice'> {
  return {
    Kind: isConfirmed(incident.nodes) ? 'site-offline' : 'site-unconfirmed',
    State: outageState(incident),
    Reason: [cause, ...effects(store, incident)].join('; '),
    ...since(nowMs, incident.nodes.filter(isDown).map(lostAt)),
    Includes: mergeProblems(incident.problems),
  }
}

/** A global service lacks no replica on a node that is down, so the tasks are searched as well. */
function effects(store: StoreView, { nodes, problems }: Incident): string[] {
  const stopped = problems
    .filter(({ Kind, State }) => Kind === 'replicas-missing' && State.startsWith('0/'))
    .map(({ Subject }) => Subject)
  const blocked = problems
    .filter(({ Kind }) => Kind === 'canary-blocked')
    .map(({ Subject }) => Subject)
  const withProblems = problems
    .filter((problem) => !isSiteProblem(problem) && !store.get('nodes', problem.SubjectID))
    .map(({ Subject }) => Subject)
  const withTasks = nodes
    .flatMap(({ id }) => store.find('tasks', 'nodeId', id))
    .filter((task) => shouldRun(task) && !isTerminal(task.status.state))
    .flatMap(({ serviceId }) => store.get('services', serviceId)?.spec.Name ?? [])
  const affected = new Set([...withProblems, ...withTasks]).difference(
    new Set([...stopped, ...blocked]),
  )
  return [
    ...(stopped.length > 0 ? [`no replica of ${list(stopped)} is left`] : []),
    ...(blocked.length > 0 ? [`the update of ${list(blocked)} is waiting for its canaries`] : []),
    ...(affected.size > 0 ? [`this affects ${list(affected)}`] : []),
  ]
}

function list(names: Iterable<string>): string {
  return nameList([...new Set(names)].toSorted(byName), AFFECTED_MAX)
}
