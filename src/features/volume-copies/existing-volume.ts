/** Examines the volume that a copy would replace. */
import { lstat } from 'node:fs/promises'
import { SwarmError } from '../../base/errors.ts'
import type { Digest } from '../../image/oci/digest.ts'
import type { Volume } from '../../store/specs/local-volume.ts'
import { treeFingerprint } from '../../volumes/scanning/tree-listing.ts'
import type { VolumeScanner } from '../../volumes/scanning/volume-scanner.ts'
import { mountsIn } from '../../volumes/volume-mount.ts'
import type { VolumeStore } from '../../volumes/volume-store.ts'
import type { ReplacedVolume } from './replacement-rule.ts'
import { currentSummary } from './volume-summary.ts'

/** The volume as it was when the copy began. */
export interface ExistingVolume extends ReplacedVolume {
  readonly volume: Volume
  readonly fingerprint: string
  /** Set if the volume has not changed since its last scan. */
  readonly manifest: Digest | undefined
  /** Whether this is only an empty directory, which has taken the place of a volume. */
  readonly isVacant: boolean
  /** Whether only something other than a task has written to it. */
  readonly isEdited: boolean
}

interface ExamineOptions {
  readonly scanner: VolumeScanner
  /** Whether a volume that has no identity is given one. */
  readonly identifies: boolean
  readonly signal: AbortSignal
  /** An earlier result, whose files need not be listed again. */
  readonly known?: ExistingVolume | undefined
}

/** Call while holding the volume exclusively. @throws FAILED_PRECONDITION */
export async function examineVolume(
  volumes: VolumeStore,
  name: string,
  { scanner, identifies, signal, known }: ExamineOptions,
): Promise<ExistingVolume | undefined> {
  const { identities, copies } = volumes
  const found = await volumes.find(name)
  if (found === undefined) return undefined
  await assertReplaceable(volumes, found)
  const isKnown = known !== undefined && known.volume.createdAt === found.createdAt
  const summary = isKnown ? known : await currentSummary(scanner, found, { signal, isUrgent: true })
  const fingerprint = summary?.fingerprint ?? (await treeFingerprint(found.mountpoint))
  const identity = await (identifies ? identities.ensure(name) : identities.read(name))
  const isVacant = identity === undefined && identities.hasFile(name)
  if (!isVacant) await copies.checkMarker(name, fingerprint)
  const { version, state } = (await identities.read(name)) ?? {}
  const isCopy = !isVacant && (await volumes.find(name))?.copy !== undefined
  const facts = { version, isCopy, isVacant, isEdited: state === 'changed' }
  return { volume: found, fingerprint, manifest: summary?.manifest, ...facts }
}

async function assertReplaceable(volumes: VolumeStore, volume: Volume): Promise<void> {
  const { name, mountpoint } = volume
  await volumes.assertReplaceable(volume)
  const isLink = (await lstat(mountpoint)).isSymbolicLink()
  if (!isLink && (await mountsIn(mountpoint)).length === 0) return
  const message = `volume ${name}: ${mountpoint} is a symbolic link or contains a mount point`
  throw new SwarmError('FAILED_PRECONDITION', message)
}
