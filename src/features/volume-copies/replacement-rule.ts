/** Decides whether a copy may replace a volume without being told to: only if no write is lost. */
import { includes, type VolumeVersion } from '../../store/specs/volume-version.ts'
import type { EntryList } from '../../volumes/scanning/entry-list.ts'

/** The volume on the destination. */
export interface ReplacedVolume {
  readonly isCopy: boolean
  readonly version: VolumeVersion | undefined
}

/** Completes the sentence "the volume exists, and …". Returns undefined if it may be replaced. */
export function replacementProblem(
  { isCopy, version }: ReplacedVolume,
  source: VolumeVersion | undefined,
): string | undefined {
  const relation = version && relationProblem(version, source)
  if (!isCopy) return `is not an unchanged copy${relation === undefined ? '' : `: ${relation}`}`
  return relation && `is a copy of other data: ${relation}`
}

/** Without versions, an empty source is more likely to have lost its disk than to be up to date. */
export function emptySourceProblem(
  oldEntries: EntryList,
  newEntries: EntryList,
): string | undefined {
  if (hasFiles(newEntries) || !hasFiles(oldEntries)) return undefined
  return 'has files, while the source is empty'
}

function relationProblem(own: VolumeVersion, source?: VolumeVersion): string | undefined {
  if (source === undefined) return 'it has an ID, and the source has none'
  if (source.volumeId !== own.volumeId) return 'it is a different volume from the source'
  // All copies that release 0.3.0 made have generation 0, so only their original is known to be
  // newer.
  if (includes(source, { ...own, generation: Math.max(own.generation, 1) })) return undefined
  if (own.generation === 0) return 'it may be newer than the source'
  return includes(own, source) ? 'it is newer than the source' : 'it has diverged from the source'
}

function hasFiles(entries: EntryList): boolean {
  return Iterator.from(entries).some(({ path }) => path !== '.' && path !== './lost+found')
}
