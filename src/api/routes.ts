/**
 * The endpoint table, in the order in which routes are tried. A group of routes is loaded by the
 * first request that may need it, because its handlers and schemas take a lot of memory.
 */
import { Lazy } from '../base/lazy.ts'
import { withDataKey } from './access/data-key.ts'
import { Router, type Match, type Route } from './http/router.ts'
import type { ApiComponents } from './ports.ts'

export interface RouteGroup {
  /**
   * The first segment of each route's path, or the first two if it starts with `/skein/`. If
   * omitted, the group is tried for every path.
   */
  readonly areas?: readonly string[]
  readonly needsDataKey?: boolean
  /** Nothing is called until a request arrives, so a group cannot subscribe to earlier changes. */
  readonly load: () => Promise<(components: ApiComponents) => readonly Route[]>
}

/** The container list and the operations on one container, which managers relay to other nodes. */
export const CONTAINER_ROUTES: readonly RouteGroup[] = [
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

/** The groups with routes for a volume on any node (`volumes/any-node.ts`). */
export const VOLUME_ROUTES: readonly RouteGroup[] = [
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
    areas: ['skein/snapshots'],
    load: async () => (await import('../features/backups/routes.ts')).snapshotRoutes,
  },
]

/** Every endpoint of the API. */
export const API_ROUTES: readonly RouteGroup[] = [
  { areas: ['_ping'], load: async () => (await import('./system/ping.ts')).pingRoutes },
  {
    areas: ['version', 'info', 'skein/ports'],
    load: async () => (await import('./system/system-routes.ts')).systemRoutes,
  },
  { areas: ['system'], load: async () => (await import('./system/disk-usage.ts')).diskUsageRoutes },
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
    areas: ['services', 'tasks'],
    load: async () => (await import('./services/log-routes.ts')).logRoutes,
  },
  {
    areas: ['skein/trace'],
    load: async () => (await import('../features/trace/routes.ts')).traceRoutes,
  },
  {
    areas: ['images', 'distribution'],
    load: async () => (await import('./images/image-routes.ts')).imageRoutes,
  },
  {
    areas: ['build'],
    load: async () => (await import('../features/builds/routes.ts')).buildRoutes,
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
    areas: ['skein/packs'],
    load: async () => (await import('./images/pack-routes.ts')).packRoutes,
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
    areas: ['secrets', 'configs', 'skein/secrets', 'skein/configs'],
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
  {
    areas: ['skein/volumes'],
    load: async () => (await import('../features/volume-copies/routes.ts')).volumeCopyRoutes,
  },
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
    areas: ['skein/policy'],
    load: async () => (await import('../features/policy/routes.ts')).policyRoutes,
  },
  {
    areas: ['skein/backup', 'skein/services'],
    needsDataKey: true,
    load: async () => (await import('./swarm/backup-routes.ts')).backupRoutes,
  },
  {
    areas: ['metrics', 'healthz', 'readyz', 'skein/metrics'],
    load: async () => (await import('../features/metrics/routes.ts')).metricsRoutes,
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
  {
    areas: ['skein/alerts'],
    needsDataKey: true,
    load: async () => (await import('../features/alerts/routes.ts')).alertRoutes,
  },
  {
    areas: ['skein/trust'],
    load: async () => (await import('../features/trust/routes.ts')).trustRoutes,
  },
  {
    areas: ['skein/executables'],
    load: async () => (await import('../features/releases/executable-routes.ts')).executableRoutes,
  },
  {
    areas: ['skein/rollout'],
    load: async () => (await import('../features/releases/routes.ts')).rolloutRoutes,
  },
  {
    areas: ['skein/bundles'],
    load: async () => (await import('../features/bundles/routes.ts')).bundleRoutes,
  },
  {
    areas: ['skein/identity'],
    load: async () => (await import('../features/spiffe/routes.ts')).identityRoutes,
  },
  {
    areas: ['skein/ui'],
    load: async () => (await import('../features/dashboard/routes.ts')).dashboardRoutes,
  },
  { load: async () => (await import('./system/unsupported.ts')).unsupportedRoutes },
]

/** Matches requests against groups of routes, which it loads on demand. */
export class RouteTable {
  readonly #groups: readonly (Pick<RouteGroup, 'areas'> & { readonly router: Lazy<Router> })[]

  constructor(components: ApiComponents, groups: readonly RouteGroup[]) {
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
export async function allRoutes(components: ApiComponents): Promise<readonly Route[]> {
  return (await Promise.all(API_ROUTES.map((group) => loadGroup(components, group)))).flat()
}

async function loadGroup(components: ApiComponents, group: RouteGroup): Promise<readonly Route[]> {
  const routes = (await group.load())(components)
  return group.needsDataKey === true ? withDataKey(components, routes) : routes
}
