/**
 * The rollout of a release of Skein itself. The table holds at most one object, and only decisions:
 * the leader asks the nodes for their progress (`src/features/releases/rollout/`).
 *
 *   running ──► succeeded      Nodes that return or join later are still upgraded.
 *     ▲ │           │
 *     │ ▼           │          Any of the three can be cancelled.
 *   stopped ◄───────┘
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { compareVersions, isVersion } from '../../formats/semver.ts'
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { fields, identifier, listOf, maybe, natural, oneOf, text } from '../transactions/shape.ts'

const STATES = ['running', 'stopped', 'succeeded', 'cancelled'] as const

export type RolloutState = (typeof STATES)[number]

export interface RolloutFailure {
  readonly reason: string
  readonly nodeId?: string
  /** Set if the outcome of the node's trial is unknown, because the node did not return. */
  readonly isMissing?: boolean
}

export interface ReleaseRollout extends StoredObject {
  readonly version: string
  /** The digest of the executable for each architecture. */
  readonly digests: { readonly x64?: string; readonly arm64?: string }
  readonly state: RolloutState
  /** How long a new daemon has to prove itself before its node rolls back. */
  readonly trialTimeoutMs: number
  /** How long a new daemon must stay healthy. */
  readonly monitorMs: number
  /** The IDs of the nodes that the operator has left out. */
  readonly skipped: readonly string[]
  /**
   * The current *attempt*, which names the only node that may be restarting or on trial. It is
   * committed before the node switches.
   */
  readonly turn?: { readonly nodeId: string; readonly attemptId: string }
  /**
   * The nodes that went missing during their attempt and have not answered since. They may have
   * reported the new version, but will roll back unless they had confirmed it.
   */
  readonly unconfirmed?: readonly string[]
  /** The number of leadership transfers to an upgraded manager that have been tried. */
  readonly handovers: number
  /** Why the rollout is stopped. */
  readonly failure?: RolloutFailure
}

export const ROLLOUT_ID = identifierFrom('release rollout', '')

/** Time for a slow machine to stop one daemon and to start the old one after a failed trial. */
const ROLLBACK_MARGIN_MS = 2 * 60_000

export const releaseRollouts: TableDefinition<ReleaseRollout, never> = {
  since: requiredFormat('releaseRollouts'),
  indexes: {},
  shape: fields({
    id: oneOf([ROLLOUT_ID]),
    version: (value) => (isVersionText(value) ? undefined : 'is not a version'),
    digests: fields({ x64: maybe(text), arm64: maybe(text) }),
    state: oneOf(STATES),
    trialTimeoutMs: natural,
    monitorMs: natural,
    skipped: listOf(identifier),
    turn: maybe(fields({ nodeId: identifier, attemptId: identifier })),
    unconfirmed: maybe(listOf(identifier)),
    handovers: natural,
    failure: maybe(fields({ reason: text, nodeId: maybe(identifier) })),
  }),
}

/** How long an attempt may take, including a rollback. Its node keeps its tasks that long. */
export function attemptLimitMs({ trialTimeoutMs }: Pick<ReleaseRollout, 'trialTimeoutMs'>): number {
  return trialTimeoutMs + ROLLBACK_MARGIN_MS
}

export function isUnconfirmed(
  { unconfirmed = [] }: Pick<ReleaseRollout, 'unconfirmed'>,
  nodeId: string,
): boolean {
  return unconfirmed.includes(nodeId)
}

/**
 * Returns the executables that a manager with this version keeps for the rollout. One that has
 * moved on to a later release keeps none, or it would search forever for a file that no node has.
 */
export function digestsToKeep(
  rollout: Omit<ReleaseRollout, 'meta'> | undefined,
  version: string,
): readonly string[] {
  if (rollout === undefined || rollout.state === 'cancelled') return []
  return isAtLeast(rollout.version, version) ? Object.values(rollout.digests) : []
}

/** Whether `reported`, which comes from a node and may be anything, is `version` or later. */
export function isAtLeast(reported: unknown, version: string): boolean {
  return isVersionText(reported) && compareVersions(reported, version) >= 0
}

function isVersionText(value: unknown): value is string {
  return typeof value === 'string' && isVersion(value)
}
