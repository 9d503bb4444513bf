/**
 * How an optional feature plugs into the daemon. Its `feature.ts` is always loaded, so it must
 * import the code that does the work lazily.
 */
import type { Duplex } from 'node:stream'
import type { Caller } from '../http/callers.ts'
import type { ApiDeclarations, ApiParts } from '../api/feature.ts'
import type { ApiComponents } from '../api/components.ts'
import type { FormatLimit } from '../cluster/upgrade/format-limit.ts'
import type { MemberHooks } from './member-hooks.ts'
import type { RunningNode } from './wiring/swarm.ts'
import type { Startup } from './wiring/startup.ts'

/** `Own` holds the components that the feature builds for its routes. */
export interface Feature<Own extends object = object> extends ApiDeclarations<ApiComponents & Own> {
  /** Runs once when the daemon starts, before the node resumes its membership. */
  readonly open?: (node: FeatureNode) => OpenFeature<Own> | Promise<OpenFeature<Own>>
}

/** The core of the daemon, as a feature sees it. */
export interface FeatureNode extends Omit<Startup, 'refs'>, RunningNode {
  readonly api: ApiComponents
  readonly whileMember: MemberHooks['whileMember']
  readonly addTaskHook: MemberHooks['addTaskHook']
}

export interface OpenFeature<Own extends object = object> extends ApiParts<Own> {
  /** Keeps this node from accepting log entries in a newer format. */
  readonly formatLimit?: FormatLimit | undefined
  /** Runs once the API is listening. `connect` opens a connection to it. */
  readonly onListening?: (connect: (caller: Caller) => Duplex) => void | Promise<void>
  /**
   * Runs when the daemon is asked to stop, before anything stops, so it must be quick. It does not
   * run if the daemon ends because of an error.
   */
  readonly onStopRequested?: () => Promise<void>
}

/** A feature with any components of its own. */
export type AnyFeature = ApiDeclarations<never> & Pick<Feature, 'open'>
