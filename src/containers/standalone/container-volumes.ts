/**
 * The volumes of a container of this node alone. What it wants without a name gets one, as in
 * Docker: it stays when the container is removed, unless that is asked for.
 */
import { resolve } from 'node:path'
import { isSwarmError } from '../../base/errors.ts'
import type { NodeVolumes } from '../../store/specs/local-volume.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import { withImageVolumes } from '../../runtime/shared/mounts.ts'

/** A container's mounts, each with a path or a name. */
interface NamedMounts {
  readonly mounts: readonly MountSpec[]
  /** Names of volumes that were made for it. */
  readonly ownVolumes: readonly string[]
}

/**
 * Makes the volumes that mounts name, and those that they and the image want without a name.
 * @throws INVALID_ARGUMENT, ALREADY_EXISTS
 */
export async function nameVolumes(
  volumes: Pick<NodeVolumes, 'create'>,
  mounts: readonly MountSpec[],
  imageDirectories: readonly string[],
): Promise<NamedMounts> {
  const ownVolumes: string[] = []
  const named: MountSpec[] = []
  for (const mount of withImageVolumes(mounts, imageDirectories)) {
    if (mount.Type !== 'volume') {
      named.push(mount)
      continue
    }
    const { Source: name = '', VolumeOptions: wishes = {} } = mount
    const { Labels: labels, DriverConfig: { Name: driver, Options: options } = {} } = wishes
    const volume = await volumes.create({ name, driver, labels, options })
    if (name === '') ownVolumes.push(volume.name)
    named.push({ ...mount, Source: volume.name })
  }
  return { mounts: named, ownVolumes }
}

/** Those of `others` for whose places `own` has nothing. */
export function withMountsOf(
  own: readonly MountSpec[],
  others: readonly MountSpec[],
): readonly MountSpec[] {
  const taken = new Set(own.map(({ Target: target }) => resolve('/', target)))
  return [...own, ...others.filter(({ Target: target }) => !taken.has(resolve('/', target)))]
}

/** Removes volumes that nobody else uses. */
export async function removeUnused(
  volumes: Pick<NodeVolumes, 'remove'>,
  names: readonly string[],
): Promise<void> {
  for (const name of names) {
    try {
      await volumes.remove(name)
    } catch (error) {
      // Another container has it too, or somebody was quicker.
      const isFine = ['FAILED_PRECONDITION', 'NOT_FOUND'] as const
      if (!isFine.some((code) => isSwarmError(error, code))) throw error
    }
  }
}
