/**
 * Formats of what is replicated: log entries and snapshots. A format is how its bytes are read and
 * what an entry does when it is applied, so that all replicas come to the same state; a change of
 * either is a new format. Entries carry their number and keep its rules for ever, in replays too.
 *
 * A swarm begins with the newest format of the release that founds it, and raises it by an entry of
 * its own (`raiseFormat`); `cluster/upgrade/format-switch.ts` says when. That entry, and the header
 * of a snapshot, name the oldest release that can read what follows: a release that cannot stops
 * and says so. `features.ts` lists what each format adds.
 */
import { SwarmError } from '../base/errors.ts'

/** The oldest release that reads each format; the first is 1. */
const RELEASES = ['0.1.0', '0.2.0', '0.3.0'] as const

/** The format of swarms that have raised none. */
export const FORMAT_FIRST = 1

/** The newest format that this release reads and writes. */
export const FORMAT_NEWEST = RELEASES.length

/** The oldest release that reads `format`, which this one does. */
export function releaseOf(format: number): string {
  return RELEASES[format - 1] ?? ''
}

/** The part of a store that records the swarm's format. */
export interface FormatSource {
  cluster(): { readonly format?: number } | undefined
}

/** The format that a store's swarm writes now. */
export function formatOf(store: FormatSource): number {
  return store.cluster()?.format ?? FORMAT_FIRST
}

/** What a node says of something that only `release` and later ones can read. */
export function newerFormat(subject: string, release: unknown): SwarmError {
  const needed = typeof release === 'string' ? `Skein ${release} or later` : 'a newer Skein'
  return new SwarmError('NEWER_FORMAT', `${subject}: reading it takes ${needed}`)
}
