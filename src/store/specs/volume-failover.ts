/** The labels that limit when a task may continue without its latest data. */
import { parseDuration } from '../../formats/quantity.ts'
import type { Labels } from './spec.ts'
import { NS_PER_MS } from '../../base/numbers.ts'

/** How long a task waits for the node that has its volumes before it starts elsewhere. */
export const FAILOVER_DELAY_LABEL = 'skein.volumes.failover-delay'

/** The age beyond which a copy is not used for a failover. */
export const COPY_AGE_LABEL = 'skein.volumes.max-copy-age'

/** The interval at which a primary copies its volumes to its standby. */
export const COPY_INTERVAL_LABEL = 'skein.standby.copy-interval'
/** The shortest interval at which a quiet PostgreSQL's standby writes under 2 GB a day. */
const COPY_INTERVAL_DEFAULT_MS = 25_000

/** Copies that pause a task for more than this share of the time cause a warning. */
export const PAUSED_SHARE_MAX = 0.02

/** Keeps a delay within the range of a timer, which is about 24 days. */
const DURATION_MAX_MS = 7 * 24 * 3_600_000
const DURATION_MIN_MS = 1_000

/** Describes the labels' values, for error messages. */
export const FAILOVER_VALUES = 'a duration from 1s to 168h, such as "90s" or "2h"'

/** Returns undefined if the value is invalid. */
export function parseFailoverMs(value: string): number | undefined {
  const durationMs = Math.round(parseDuration(value) / NS_PER_MS)
  return durationMs >= DURATION_MIN_MS && durationMs <= DURATION_MAX_MS ? durationMs : undefined
}

export function failoverDelayMs(labels: Labels | undefined): number {
  return parseFailoverMs(labels?.[FAILOVER_DELAY_LABEL] ?? '') ?? 0
}

/** Copies are made often enough to stay below the maximum age. */
export function copyIntervalMs(labels: Labels | undefined): number {
  const intervalMs = parseFailoverMs(labels?.[COPY_INTERVAL_LABEL] ?? '')
  return Math.min(intervalMs ?? COPY_INTERVAL_DEFAULT_MS, maxCopyAgeMs(labels) / 2)
}

/** Only the default interval may be lengthened to spare the task pauses. */
export function copyIntervalMaxMs(labels: Labels | undefined): number {
  const intervalMs = parseFailoverMs(labels?.[COPY_INTERVAL_LABEL] ?? '')
  return Math.min(intervalMs ?? DURATION_MAX_MS, maxCopyAgeMs(labels) / 2)
}

export function maxCopyAgeMs(labels: Labels | undefined): number {
  return parseFailoverMs(labels?.[COPY_AGE_LABEL] ?? '') ?? Infinity
}
