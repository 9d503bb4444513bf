/**
 * Identifies the data in a volume, so that two directories can be compared without reading them
 * (docs/internals/volumes.md). All copies of a volume have the same ID. Its generation rises when
 * it is written after a snapshot. A copy that is written starts a new branch, so two nodes never
 * give different data the same branch and generation.
 *
 * ```
 *   branch a   1 ── 2 ── 3 ── 4        the original
 *                        │
 *   branch b             └─── 4 ── 5   the copy of generation 3, after a failover
 * ```
 */
import { newIdentifier } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import { fields, identifier, listOf, natural, textUpTo } from '../transactions/shape.ts'

/** The number of earlier branches that a version remembers. Older ones count as unrelated. */
export const ANCESTORS_MAX = 16

/** A branch has to be unique only among those of one volume. */
const BRANCH_LENGTH = 10

export interface Generation {
  readonly branch: string
  readonly generation: number
}

export interface VolumeVersion extends Generation {
  readonly volumeId: string
  /** The last generation of each earlier branch that led to this one, oldest first. */
  readonly ancestors: readonly Generation[]
}

const generation = { branch: textUpTo(BRANCH_LENGTH), generation: natural }

/** The minimum shape of a {@link VolumeVersion}. */
export const volumeVersion = fields({
  volumeId: identifier,
  ...generation,
  ancestors: listOf(fields(generation)),
})

/** Returns the version of a new volume. It depends only on the ID. */
export function firstVersion(volumeId: string): VolumeVersion {
  return { volumeId, branch: volumeId.slice(-BRANCH_LENGTH), generation: 1, ancestors: [] }
}

/** Returns the version of a volume that is written after a snapshot of `version`. */
export function nextGeneration(version: VolumeVersion): VolumeVersion {
  return { ...version, generation: version.generation + 1 }
}

/** Returns the version of a volume that is written although `version` may continue elsewhere. */
export function newBranch(version: VolumeVersion, random: Random): VolumeVersion {
  const { ancestors, branch, generation: last } = version
  return {
    ...nextGeneration(version),
    branch: newIdentifier(random).slice(-BRANCH_LENGTH),
    ancestors: [...ancestors, { branch, generation: last }].slice(-ANCESTORS_MAX),
  }
}

/** Whether `version` is `other` or descends from it, so that replacing `other` loses no write. */
export function includes(version: VolumeVersion, other: VolumeVersion): boolean {
  if (version.volumeId !== other.volumeId) return false
  return [version, ...version.ancestors].some((step) => {
    return step.branch === other.branch && step.generation >= other.generation
  })
}
