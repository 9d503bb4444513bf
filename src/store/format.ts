/**
 * Formats of the replicated data: log entries and snapshots. A format defines both how the bytes
 * are decoded and what an entry does when it is applied, so that all replicas reach the same state.
 * Changing either requires a new format. Each entry carries its format number and is always applied
 * by that format's rules, including in replays.
 *
 * A swarm starts with the newest format of the release that creates it. A dedicated log entry
 * (`raiseFormat`) switches the swarm to a newer format, and `cluster/upgrade/format-switch.ts`
 * decides when to propose that entry. Both that entry and the header of a snapshot name the oldest
 * release that can read what follows, so an older release can stop with a clear error.
 * `features.ts` lists what each format adds.
 */
import { SwarmError } from '../base/errors.ts'

/** The oldest release that reads each format, starting at format 1. */
const RELEASES = ['0.1.0', '0.2.0', '0.3.0', '0.4.0', '0.5.0'] as const

/** The initial format version, which applies if the store does not record one. */
export const FIRST_FORMAT = 1

/** The newest format that this release reads and writes. */
export const LATEST_FORMAT = RELEASES.length

/** Returns the oldest release that reads `format`, or '' if this release does not know it. */
export function releaseOf(format: number): string {
  return RELEASES[format - 1] ?? ''
}

/** The part of a store that records the swarm's format. */
export interface FormatSource {
  cluster(): { readonly format?: number } | undefined
}

/** Returns the format that the swarm currently writes. */
export function formatOf(store: FormatSource): number {
  return store.cluster()?.format ?? FIRST_FORMAT
}

/** Builds the error for data that only `release` and later releases can read. */
export function newerFormatError(subject: string, release: unknown): SwarmError {
  const needed =
    typeof release === 'string' ? `Skein ${release} or later` : 'a newer version of Skein'
  return new SwarmError('NEWER_FORMAT', `${subject} requires ${needed}`)
}
