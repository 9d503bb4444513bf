/**
 * Reports the sites at which no node can run a service with replicas per site. The service's counts
 * leave such a site out, so they do not show that its replicas are missing.
 */
import { countsAsRunning } from '../../control/commands/commands.ts'
import { isUsable } from '../../control/model/node-condition.ts'
import { isJob } from '../../control/model/service-mode.ts'
import { nodesAt } from '../../control/model/site-slots.ts'
import { shouldRun } from '../../control/model/task-state.ts'
import { siteCensus } from '../../control/state/site-state.ts'
import { allowsNode } from '../../control/volumes/partners.ts'
import { shownTasks } from '../../store/specs/standby.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { ShortfallSources } from './site-shortfalls.ts'
import { siteTitle } from './site-summaries.ts'
import type { TracedProblem } from './traced-problems.ts'

/** @param isLost whether the node was lost with its site, or the site may be about to follow it */
export function vacantSites(
  sources: ShortfallSources,
  isLost: (nodeId: string) => boolean,
): TracedProblem[] {
  const { store } = sources
  if (store.list('nodes').every(isUsable)) return []
  return store.list('services').flatMap((service) => {
    const { sites, State } = findVacancies(sources, service)
    const { Name: Subject } = service.spec
    return sites.map((Site) => ({
      Kind: 'replicas-missing',
      SubjectID: service.id,
      Subject,
      State,
      Reason: `missing at site ${siteTitle(Site)}: its suitable nodes are all down or drained`,
      Advice: `start, activate or add a node at the site; see: skein explain ${Subject}`,
      Site,
      dependsOn: nodesAt(store, Site)
        .filter(({ id, spec }) => spec.Availability !== 'drain' && allowsNode(store, service, id))
        .map(({ id }) => id)
        .filter(isLost),
    }))
  })
}

function findVacancies(
  { store, shown }: ShortfallSources,
  service: Service,
): { readonly sites: readonly string[]; readonly State: string } {
  // A job runs when the site is available again.
  const census = isJob(service.spec) ? undefined : siteCensus(store, service)
  const omitted = new Set(census?.unavailable).difference(new Set(census?.awaited))
  if (census === undefined || omitted.size === 0) return { sites: [], State: '' }
  const tasks = shownTasks(store.find('tasks', 'serviceId', service.id), shown)
  const { running = [], others = [] } = Object.groupBy(
    tasks.filter((task) => shouldRun(task) && !isTerminal(task.status.state)),
    (task) => (countsAsRunning(store, task) ? 'running' : 'others'),
  )
  return {
    sites: [...omitted.intersection(new Set(others.map(({ site }) => site)))],
    State: `${running.length}/${census.perSite * census.sites.length}`,
  }
}
