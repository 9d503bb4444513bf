/** What an optional feature adds to the API. `daemon/feature.ts` has the rest of the contract. */
import type { Route } from '../http/router.ts'
import type { Service } from '../store/tables/services.ts'
import type { StoreView } from '../store/view.ts'
import type { ExplanationJson } from './services/explain-json.ts'
import type { ProblemCheck } from './problems/problem.ts'
import type { Collector } from '../monitoring/collector.ts'
import type { NodeDescription } from '../store/tables/nodes.ts'
import type { BuildCacheJson } from './system/build-cache-json.ts'
import type { StandbyParts } from './standbys/standby-view.ts'
import type { ApiRequest } from '../http/request.ts'

/** Routes that are loaded together, and whose handlers need `Components`. */
export interface RouteGroup<Components> {
  /**
   * The first segment of each route's path, or the first two if it starts with `/skein/`. If
   * omitted, the group is tried for every path.
   */
  readonly areas?: readonly string[]
  /** Makes requests wait until a new manager can decrypt specs. */
  readonly needsDataKey?: boolean
  /** Also serves the routes to managers that relay a request to this node. */
  readonly isRelayed?: boolean
  /** The routes that a dry run may call, as `METHOD /pattern`. They may only change the store. */
  readonly dryRunRoutes?: readonly string[]
  /** Nothing is called until a request arrives, so a group cannot subscribe to earlier changes. */
  readonly load: () => Promise<(components: Components) => readonly Route[]>
}

/** The parts of a feature that exist without a running node. */
export interface ApiDeclarations<Components> {
  readonly routes?: readonly RouteGroup<Components>[]
  /** Adds to the list that `skein status`, alerts and metrics share. */
  readonly problems?: ProblemCheck
  /** Loaded by the first scrape. The collector reads the same components as the routes. */
  readonly metrics?: () => Promise<Collector<Components>>
}

/** The parts that a feature provides once it is open. */
export interface ApiParts<Own> extends StandbyParts {
  /** The feature's routes receive these along with the API's own components. */
  readonly components: Own
  /** Replaces the declared check with one that also uses what only this node knows. */
  readonly problems?: ProblemCheck
  /** Rows for `DriverStatus` in `GET /info`. */
  readonly info?: () => readonly string[][]
  /** Entries for `Warnings` in `GET /info`. */
  readonly warnings?: () => readonly string[]
  /** Fields of this node's description. They are replicated, so they should rarely change. */
  readonly describeNode?: () => Partial<NodeDescription>
  /** The build cache's part of `GET /system/df`. */
  readonly buildCache?: () => Promise<BuildCacheJson>
  /** The build cache's part of `POST /skein/prune`. */
  readonly pruneBuildCache?: (request: ApiRequest) => Promise<{ readonly SpaceReclaimed: number }>
  /** Further sections for `GET /skein/explain`. */
  readonly explainService?: (
    store: StoreView,
    service: Service,
    signal: AbortSignal,
  ) => Promise<Partial<ExplanationJson>>
}

export type ApiFeature = ApiDeclarations<never> & Partial<ApiParts<object>>

export function describeFeatures(features: readonly ApiFeature[]): Partial<NodeDescription> {
  const description = {}
  for (const { describeNode } of features) Object.assign(description, describeNode?.())
  return description
}
