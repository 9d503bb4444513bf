/** Gives the snapshots of a pair's volumes one short ID, which either node can compute. */
import { hash } from 'node:crypto'
import type { VolumeVersion } from '../../../store/specs/volume-version.ts'

const ID_LENGTH = 16

/** Returns undefined if a version is unknown. The order of the volumes does not matter. */
export function snapshotIdOf(versions: readonly (VolumeVersion | undefined)[]): string | undefined {
  if (versions.length === 0 || !versions.every((each) => each !== undefined)) return undefined
  const parts = versions.map((each) => [each.volumeId, each.branch, each.generation].join())
  return hash('sha256', parts.toSorted().join(), 'base64url').slice(0, ID_LENGTH)
}
