/**
 * Creates the volumes of a standalone container. As in Docker, an anonymous volume gets a generated
 * name and outlives the container unless the user asks to remove it.
 */
import { resolve } from 'node:path'
import { ignoreCode } from '../../base/errors.ts'
import type { NodeVolumes } from '../../store/specs/local-volume.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import { withImageVolumes } from '../../store/specs/mount-options.ts'
import type { ContainerDefinition } from './container-record.ts'
import { namedVolumes } from '../../volumes/volume-users.ts'

/** A container's mounts, in which every volume has been given a name. */
interface NamedMounts {
  readonly mounts: readonly MountSpec[]
  /** Names of the anonymous volumes that were created for the container. */
  readonly ownVolumes: readonly string[]
}

/**
 * Creates the named and anonymous volumes in `mounts`, and an anonymous volume for each directory
 * that the image declares as a volume.
 * @throws INVALID_ARGUMENT, ALREADY_EXISTS
 */
export async function createVolumes(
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
    const { Source: name = '', VolumeOptions: volumeOptions = {} } = mount
    const { Labels: labels, DriverConfig: { Name: driver, Options: options } = {} } = volumeOptions
    const volume = await volumes.create({ name, driver, labels, options })
    if (name === '') ownVolumes.push(volume.name)
    named.push({ ...mount, Source: volume.name })
  }
  return { mounts: named, ownVolumes }
}

/** Returns `mounts` plus those mounts in `inherited` whose targets are not already in use. */
export function withInheritedMounts(
  mounts: readonly MountSpec[],
  inherited: readonly MountSpec[],
): readonly MountSpec[] {
  const usedTargets = new Set(mounts.map(({ Target: target }) => resolve('/', target)))
  return [
    ...mounts,
    ...inherited.filter(({ Target: target }) => !usedTargets.has(resolve('/', target))),
  ]
}

/** Removes the given volumes, except those that are still in use. */
export async function removeUnusedVolumes(
  volumes: Pick<NodeVolumes, 'remove'>,
  names: readonly string[],
): Promise<void> {
  for (const name of names) {
    // Another container uses the volume too, or it has already been removed.
    await volumes.remove(name).catch(ignoreCode('FAILED_PRECONDITION', 'NOT_FOUND'))
  }
}

/** Returns the names of the volumes that a container mounts. */
export function volumeNames({ request }: ContainerDefinition): readonly string[] {
  return namedVolumes(request.spec.ContainerSpec.Mounts).map(({ Source = '' }) => Source)
}
