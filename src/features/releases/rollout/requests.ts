/** Applies an operator's request to the rollout's record. */
import type { RolloutRequestJson } from '../api-types.ts'
import { preconditionError, invalidArgument, SwarmError } from '../../../base/errors.ts'
import { ROLLOUT_ID } from '../../../store/tables/release-rollout.ts'
import type { Rollout } from './node-phase.ts'

const MONITOR_MS_DEFAULT = 10_000
/** A very slow machine needs 90 s to start a daemon and to rejoin the swarm. */
const TRIAL_TIMEOUT_MS_DEFAULT = 4 * 60_000
const TRIAL_TIMEOUT_MS_MAX = 60 * 60_000

/** The least time that a trial leaves for the new daemon to start. */
const START_MS_MIN = 5_000

type Release = NonNullable<RolloutRequestJson['Release']>

/** Whether `release` continues the rollout. It may add architectures, but not change one. */
export function isSameRelease(rollout: Rollout, { Version, Digests }: Release): boolean {
  const isKept = ([architecture, digest]: [string, string]): boolean =>
    (Digests[architecture] ?? digest) === digest
  return rollout.version === Version && Object.entries(rollout.digests).every(isKept)
}

/**
 * Returns the record after the request, which equals `current` if there is nothing to change.
 * @param request its `Skip` must hold node IDs
 * @throws FAILED_PRECONDITION, INVALID_ARGUMENT, NOT_FOUND
 */
export function afterRequest(current: Rollout | undefined, request: RolloutRequestJson): Rollout {
  const { failure, ...base } = continued(current, request.Release)
  const isResumed = request.Retry === true && base.state === 'stopped'
  const rollout = {
    ...base,
    ...(isResumed ? { state: 'running' as const, handovers: 0 } : failure && { failure }),
    digests: { ...base.digests, ...request.Release?.Digests },
    skipped: [...new Set([...base.skipped, ...(request.Skip ?? [])])],
    trialTimeoutMs: request.TrialTimeoutMs ?? base.trialTimeoutMs,
    monitorMs: request.MonitorMs ?? base.monitorMs,
  }
  assertTimes(rollout)
  if (base.turn !== undefined && rollout.trialTimeoutMs < base.trialTimeoutMs) {
    throw preconditionError('the trial timeout cannot be shortened while a node is on trial')
  }
  return rollout
}

/** Returns the rollout that the request applies to, which may be a new one. */
function continued(current: Rollout | undefined, release: Release | undefined): Rollout {
  const isOpen = current !== undefined && current.state !== 'cancelled'
  if (isOpen && (release === undefined || isSameRelease(current, release))) return current
  if (release === undefined) throw noRolloutError()
  if (current?.state === 'running') {
    throw preconditionError(
      `another rollout, of Skein ${current.version}, is running; wait for it to end, or cancel ` +
        'it: skein swarm upgrade --cancel',
    )
  }
  if (current?.turn !== undefined) {
    throw preconditionError(
      `a node is still trying Skein ${current.version}; wait for it: skein swarm upgrade --watch`,
    )
  }
  return {
    id: ROLLOUT_ID,
    version: release.Version,
    digests: {},
    state: 'running',
    trialTimeoutMs: TRIAL_TIMEOUT_MS_DEFAULT,
    monitorMs: MONITOR_MS_DEFAULT,
    skipped: [],
    handovers: 0,
    ...(current?.unconfirmed && { unconfirmed: current.unconfirmed }),
  }
}

export function noRolloutError(): SwarmError {
  const advice = 'start one with: skein swarm upgrade --release PATH'
  return new SwarmError('NOT_FOUND', `the swarm has no rollout; ${advice}`)
}

function assertTimes({ trialTimeoutMs, monitorMs }: Rollout): void {
  if (monitorMs < 0) throw invalidArgument('--monitor must not be negative')
  const leastMs = monitorMs + START_MS_MIN
  if (trialTimeoutMs >= leastMs && trialTimeoutMs <= TRIAL_TIMEOUT_MS_MAX) return
  throw invalidArgument(
    `--trial-timeout must be at most 1h, and at least ${leastMs / 1000}s: ` +
      `${START_MS_MIN / 1000}s for the daemon to start, plus --monitor`,
  )
}
