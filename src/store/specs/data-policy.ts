/**
 * What happens to a service's local data when its node is drained or lost. Every decision about
 * data reads this policy instead of the labels.
 *
 * Invariant: a label that is added to a service, or to a partner, never weakens the policy.
 */
import { MOVE, PIN, VOLUMES_LABEL, copySchedule, isPinned, movesVolumes } from './service-labels.ts'
import type { Labels } from './spec.ts'
import { REMOVE_KEPT_LABEL, STANDBY_LABEL, wantsStandby } from './standby.ts'
import { COPY_AGE_LABEL, failoverDelayMs, maxCopyAgeMs } from './volume-failover.ts'
import { copyIntervalMaxMs, copyIntervalMs } from './volume-failover.ts'

export const PIN_SETTING = `${VOLUMES_LABEL}=${PIN}`
export const MOVE_SETTING = `${VOLUMES_LABEL}=${MOVE}`

export interface DataPolicy {
  /**
   * What a task does if its node is up, but is drained or no longer suits it. With `leave`, it acts
   * as if the node were lost.
   */
  readonly onDrain: 'wait' | 'move' | 'leave'
  /** What a task does if its node or its volume is lost. With `copy`, it waits if there is none. */
  readonly onLoss: 'wait' | 'copy' | 'copy-or-empty'
  /** Names the setting that forbids a start on an empty volume. Undefined with `copy-or-empty`. */
  readonly waitsBecause: string | undefined
  readonly failoverDelayMs: number
  readonly maxCopyAgeMs: number
  /** Whether a failover may use the copy that a move has left behind. */
  readonly acceptsLeftovers: boolean
  /** The cron expression by which the leader copies this service's own volumes. */
  readonly copySchedule: string | undefined
  /** Whether the service or a partner has a standby. */
  readonly hasStandby: boolean
  /** How often the primary of a pair copies the volumes to its standby. */
  readonly standbyIntervalMs: number
  /** The longest interval to which the primary may slow down, if its copies need long pauses. */
  readonly standbyIntervalMaxMs: number
  /** Whether a standby may remove old kept volumes if a copy does not fit. */
  readonly removesKept: boolean
}

interface Labelled {
  readonly Name?: string
  readonly Labels?: Labels | undefined
}

interface Surroundings<T> {
  /** The services that share the data. The strictest setting of any of them applies. */
  readonly partners?: readonly T[]
  /** The swarm's `--wait-for-volumes`. */
  readonly waitsForVolumes?: boolean | undefined
  /** Whether a service that asks for a standby gets one. By default, it does. */
  readonly allowsStandby?: (spec: T) => boolean
}

export function dataPolicy<T extends Labelled>(
  spec: T,
  { partners = [], waitsForVolumes, allowsStandby = () => true }: Surroundings<T> = {},
): DataPolicy {
  const specs = [spec, ...partners]
  const labels = specs.map(({ Labels }) => Labels)
  const cause = (setting: string, has: (each: T) => boolean): string | undefined => {
    const found = specs.find(has)
    return found && (found === spec ? setting : `${setting} on service ${found.Name}`)
  }
  const pin = cause(PIN_SETTING, ({ Labels }) => isPinned(Labels))
  const standby = cause(STANDBY_LABEL, (each) => wantsStandby(each.Labels) && allowsStandby(each))
  const move = cause(MOVE_SETTING, ({ Labels }) => movesVolumes(Labels)) ?? standby
  const age = cause(COPY_AGE_LABEL, ({ Labels }) => maxCopyAgeMs(Labels) < Infinity)
  const waitsBecause = pin ?? move ?? age ?? (waitsForVolumes ? '--wait-for-volumes' : undefined)
  const isCopied = labels.some((each) => copySchedule(each) !== undefined)
  // Without its copies, such a task would wait out a drain, so they must not cost it any writes.
  const moves = move !== undefined || (isCopied && waitsBecause !== undefined)
  const unpinned = {
    onDrain: moves ? 'move' : 'leave',
    onLoss: waitsBecause === undefined ? 'copy-or-empty' : 'copy',
  } as const
  return {
    ...(pin === undefined ? unpinned : { onDrain: 'wait', onLoss: 'wait' }),
    waitsBecause,
    failoverDelayMs: Math.max(...labels.map(failoverDelayMs)),
    maxCopyAgeMs: Math.min(...labels.map(maxCopyAgeMs)),
    acceptsLeftovers: move === undefined || isCopied,
    copySchedule: copySchedule(spec.Labels),
    hasStandby: standby !== undefined,
    standbyIntervalMs: copyIntervalMs(spec.Labels),
    standbyIntervalMaxMs: copyIntervalMaxMs(spec.Labels),
    removesKept: labels.every((each) => each?.[REMOVE_KEPT_LABEL] !== 'off'),
  }
}

/** Whether a failover needs a copy, but neither a schedule nor a standby provides one. */
export function lacksScheduledCopy({ onLoss, acceptsLeftovers, hasStandby }: DataPolicy): boolean {
  return onLoss === 'copy' && !acceptsLeftovers && !hasStandby
}

/**
 * Returns the label with which `skein deploy` protects a service's data. Compose never gives a
 * container an empty volume in place of its data, so the service is pinned. If the labels of the
 * service or a partner prepare for a failover, it moves instead, provided that its volumes can.
 */
export function impliedDataLabel(
  spec: Labelled,
  {
    partners = [],
    canMove,
  }: { readonly partners?: readonly Labelled[]; readonly canMove: boolean },
): Labels {
  const policy = dataPolicy(spec, { partners })
  if (spec.Labels?.[VOLUMES_LABEL] !== undefined || policy.hasStandby) return {}
  const expectsFailover =
    policy.onLoss === 'copy' ||
    policy.failoverDelayMs > 0 ||
    [spec, ...partners].some(({ Labels }) => copySchedule(Labels) !== undefined)
  return { [VOLUMES_LABEL]: canMove && expectsFailover && policy.onDrain !== 'wait' ? MOVE : PIN }
}
