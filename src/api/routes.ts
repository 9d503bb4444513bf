/**
 * The endpoint table, in the order in which routes are tried. A group of routes is loaded by the
 * first request that may need it, because its handlers and schemas take a lot of memory.
 */
import { Lazy } from '../base/lazy.ts'
import { withDataKey } from './access/data-key.ts'
import { Router, type Match, type Route } from '../http/router.ts'
import type { ApiComponents, RouteComponents } from './components.ts'
import type { ApiFeature, RouteGroup } from './feature.ts'

export type ApiRouteGroup = RouteGroup<RouteComponents>

/** The container list and the operations on one container, which managers relay to other nodes. */
const CONTAINER_ROUTES: readonly ApiRouteGroup[] = [
  {
    areas: ['containers'],
    load: async () => (await import('./containers/container-routes.ts')).containerRoutes,
  },
  {
    areas: ['containers'],
    load: async () => (await import('./containers/lifecycle-routes.ts')).containerLifecycleRoutes,
  },
  {
    areas: ['containers'],
    load: async () => (await import('./containers/operation-routes.ts')).containerOperationRoutes,
  },
  {
    areas: ['containers', 'commit'],
    load: async () => (await import('./containers/container-files.ts')).containerFileRoutes,
  },
  {
    areas: ['containers'],
    load: async () => (await import('./containers/attach.ts')).attachRoutes,
  },
  {
    areas: ['containers', 'exec'],
    load: async () => (await import('./containers/exec.ts')).execRoutes,
  },
  {
    areas: ['containers'],
    load: async () => (await import('./services/log-routes.ts')).containerLogRoutes,
  },
]

/** The groups with routes for a volume, a path or the disk of any node (`volumes/any-node.ts`). */
const VOLUME_ROUTES: readonly ApiRouteGroup[] = [
  {
    areas: ['volumes', 'skein/nodes'],
    load: async () => (await import('./volumes/volume-routes.ts')).volumeRoutes,
  },
  {
    areas: ['skein/volumes', 'skein/nodes'],
    load: async () => (await import('./volumes/archive-routes.ts')).volumeFileRoutes,
  },
  {
    areas: ['skein/volumes', 'skein/nodes'],
    load: async () => (await import('./volumes/location-routes.ts')).volumeLocationRoutes,
  },
  {
    areas: ['skein/nodes'],
    load: async () => (await import('./nodes/path-routes.ts')).nodePathRoutes,
  },
  {
    areas: ['system', 'skein/nodes'],
    load: async () => (await import('./system/disk-usage.ts')).diskUsageRoutes,
  },
  {
    areas: ['skein/prune', 'skein/nodes'],
    load: async () => (await import('./system/system-prune.ts')).systemPruneRoutes,
  },
]

const CORE_ROUTES: readonly ApiRouteGroup[] = [
  { areas: ['_ping'], load: async () => (await import('./system/ping.ts')).pingRoutes },
  {
    areas: ['version', 'info', 'skein/ports'],
    load: async () => (await import('./system/system-routes.ts')).systemRoutes,
  },
  {
    areas: ['swarm', 'skein/swarm'],
    load: async () => (await import('./swarm/swarm-routes.ts')).swarmRoutes,
  },
  {
    areas: ['nodes', 'skein/nodes'],
    load: async () => (await import('./nodes/node-routes.ts')).nodeRoutes,
  },
  { areas: ['skein/links'], load: async () => (await import('./nodes/link-routes.ts')).linkRoutes },
  {
    areas: ['skein/mesh', 'skein/nodes'],
    load: async () => (await import('./nodes/survey-routes.ts')).surveyRoutes,
  },
  {
    areas: ['services', 'skein/services'],
    needsDataKey: true,
    load: async () => (await import('./services/service-routes.ts')).serviceRoutes,
  },
  {
    areas: ['skein/services'],
    needsDataKey: true,
    load: async () => (await import('./services/last-update.ts')).lastUpdateRoutes,
  },
  {
    areas: ['tasks'],
    needsDataKey: true,
    load: async () => (await import('./services/task-routes.ts')).taskRoutes,
  },
  {
    areas: ['skein/explain'],
    load: async () => (await import('./services/explain-routes.ts')).explainRoutes,
  },
  {
    areas: ['services', 'tasks', 'skein/stacks'],
    load: async () => (await import('./services/log-routes.ts')).logRoutes,
  },
  {
    areas: ['images', 'distribution'],
    load: async () => (await import('./images/image-routes.ts')).imageRoutes,
  },
  {
    areas: ['skein/images'],
    load: async () => (await import('./images/catalogue.ts')).catalogueRoutes,
  },
  {
    areas: ['skein/images'],
    load: async () => (await import('./images/image-plan.ts')).imagePlanRoutes,
  },
  {
    areas: ['skein/images'],
    load: async () => (await import('./images/prefetch.ts')).prefetchRoutes,
  },
  {
    areas: ['auth', 'images'],
    load: async () => (await import('./images/pull-push-routes.ts')).registryRoutes,
  },
  {
    areas: ['skein/registry'],
    load: async () => (await import('./registry/password-routes.ts')).registryPasswordRoutes,
  },
  {
    areas: ['networks'],
    load: async () => (await import('./networks/network-routes.ts')).networkRoutes,
  },
  {
    areas: ['secrets', 'configs', 'skein/secrets', 'skein/configs', 'skein/rotations'],
    needsDataKey: true,
    load: async () => (await import('./secrets/secret-routes.ts')).secretAndConfigRoutes,
  },
  {
    areas: ['skein/validate', 'skein/dry-run'],
    needsDataKey: true,
    load: async () => (await import('./dry-run/dry-run-routes.ts')).dryRunRoutes,
  },
  {
    areas: ['skein/stacks'],
    load: async () => (await import('./stacks/stack-routes.ts')).stackRoutes,
  },
  ...VOLUME_ROUTES,
  ...CONTAINER_ROUTES,
  {
    areas: ['containers'],
    load: async () => (await import('./containers/lifecycle-routes.ts')).containerCollectionRoutes,
  },
  { areas: ['events'], load: async () => (await import('./system/event-routes.ts')).eventRoutes },
  {
    areas: ['skein/audit'],
    load: async () => (await import('./swarm/audit-routes.ts')).auditRoutes,
  },
  {
    areas: ['skein/backup', 'skein/services'],
    needsDataKey: true,
    load: async () => (await import('./swarm/backup-routes.ts')).backupRoutes,
  },
  {
    areas: ['skein/stats'],
    load: async () => (await import('./stats/stats-routes.ts')).statsRoutes,
  },
  {
    areas: ['skein/status'],
    load: async () => (await import('./problems/problem-routes.ts')).problemRoutes,
  },
  {
    areas: ['skein/changes'],
    load: async () => (await import('./changes/change-routes.ts')).changeRoutes,
  },
]

/** Returns every endpoint of the API. */
export function apiRoutes({ features }: Pick<ApiComponents, 'features'>): readonly ApiRouteGroup[] {
  return [
    ...CORE_ROUTES,
    ...features.flatMap(featureRoutes),
    { load: async () => (await import('./system/unsupported.ts')).unsupportedRoutes },
  ]
}

/** Returns the endpoints that managers may call on this node through the mesh. */
export function relayedRoutes({ features }: ApiComponents): readonly ApiRouteGroup[] {
  const relayed = features.flatMap(featureRoutes).filter(({ isRelayed }) => isRelayed)
  return [...CONTAINER_ROUTES, ...VOLUME_ROUTES, ...relayed]
}

export function featureRoutes({
  routes = [],
  components: own,
}: ApiFeature): RouteGroup<ApiComponents>[] {
  return routes.map((group) => ({
    ...group,
    load: async () => {
      const create = await group.load()
      // The feature's own type has checked that its components are those that its routes need.
      return (components) => create({ ...components, ...own } as never)
    },
  }))
}

/** Matches requests against groups of routes, which it loads on demand. */
export class RouteTable {
  readonly #groups: readonly (Pick<ApiRouteGroup, 'areas'> & { readonly router: Lazy<Router> })[]

  constructor(components: RouteComponents, groups: readonly ApiRouteGroup[]) {
    this.#groups = groups.map((group) => ({
      ...group,
      router: new Lazy(async () => new Router(await loadGroup(components, group))),
    }))
  }

  async match(method: string, path: string): Promise<Match | undefined> {
    const [, area = ''] = /^\/((?:skein\/)?[^/]*)/.exec(path) ?? []
    for (const { areas, router } of this.#groups) {
      if (areas?.includes(area) === false) continue
      const match = (await router.get()).match(method, path)
      if (match !== undefined) return match
    }
    return undefined
  }
}

/** Loads every endpoint of the API. */
export async function allRoutes(components: RouteComponents): Promise<readonly Route[]> {
  return (
    await Promise.all(apiRoutes(components).map((group) => loadGroup(components, group)))
  ).flat()
}

async function loadGroup(
  components: RouteComponents,
  group: ApiRouteGroup,
): Promise<readonly Route[]> {
  const routes = (await group.load())(components)
  return group.needsDataKey === true ? withDataKey(components, routes) : routes
}
