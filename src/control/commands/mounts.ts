/**
 * Validates a service's mounts. Volumes use Docker's `local` driver. A mount that no node could
 * provide is rejected when the service is created, instead of failing its tasks later.
 */
import { isDeepStrictEqual } from 'node:util'
import { LOCAL_DRIVER, volumeOptionProblem } from '../../store/specs/local-volume.ts'
import { mountOptionProblem, tmpfsOptions } from '../../store/specs/mount-options.ts'
import { features } from '../../store/features.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { serviceError } from '../model/messages.ts'
import { isLost } from '../model/node-condition.ts'
import { shouldRun } from '../model/task-state.ts'
import { hasStarted, persistentMounts, driverOptions } from '../model/task-volumes.ts'
import { isComposeMount } from '../../store/specs/compose-mounts.ts'
import { hostnameOf } from '../volumes/move-text.ts'

/**
 * Rejects mounts that no node can provide. Mounts already present in `previous` are allowed.
 * @throws INVALID_ARGUMENT
 */
export function assertValidMounts(
  store: Pick<StoreView, 'cluster'>,
  spec: ServiceSpec,
  previous?: ServiceSpec,
): void {
  const currentMounts = mountsOf(previous)
  for (const mount of mountsOf(spec)) {
    const problem = mountProblem(store, mount)
    if (problem !== undefined && !currentMounts.some((old) => isDeepStrictEqual(old, mount)))
      throw serviceError(spec, `mount at ${mount.Target}: ${problem}`)
  }
}

/**
 * Rejects an update that changes the options of a volume in use on one of the service's nodes. The
 * node would reject the new task, and by then the update would have stopped the old one.
 * @throws INVALID_ARGUMENT
 */
export function assertVolumeOptionsUnchanged(
  store: StoreView,
  service: Service,
  next: ServiceSpec,
): void {
  const currentMounts = mountsOf(service.spec)
  const changed = persistentMounts(next.TaskTemplate).filter((mount) => {
    // A mount without options accepts the existing volume as it is.
    return hasOptions(mount) && !currentMounts.some((old) => isSameVolume(old, mount))
  })
  if (changed.length === 0) return
  const isActive = (task: Task): boolean =>
    shouldRun(task) && hasStarted(task) && !isLost(store, task)
  const serviceTasks = store.find('tasks', 'serviceId', service.id).filter(isActive)
  const nodeIds = [...new Set(serviceTasks.map(({ nodeId }) => nodeId))]
  const tasks = nodeIds.flatMap((nodeId) => store.find('tasks', 'nodeId', nodeId).filter(isActive))
  for (const mount of changed) {
    const users = tasks.filter(({ spec }) => {
      return persistentMounts(spec).some(
        (old) => old.Source === mount.Source && !isSameVolume(old, mount),
      )
    })
    if (users.length > 0) throw serviceError(service.spec, optionsConflict(store, mount, users))
  }
}

function optionsConflict(store: StoreView, mount: MountSpec, users: readonly Task[]): string {
  const nodes = [...new Set(users.map(({ nodeId }) => hostnameOf(store, nodeId)))].toSorted()
  const services = [...new Set(users.map(({ serviceName }) => serviceName))].toSorted()
  return (
    `volume ${mount.Source} exists with other options (driver_opts), ` +
    'and the options of a volume cannot change. Give the volume a new name; or scale to 0 or remove ' +
    `${services.join(', ')}, run "skein volume rm ${mount.Source}" on ${nodes.join(', ')}, and try again`
  )
}

/**
 * Returns a warning for each volume that keeps its options although `next` no longer lists them.
 */
export function droppedOptionWarnings(previous: ServiceSpec, next: ServiceSpec): readonly string[] {
  const currentMounts = persistentMounts(previous.TaskTemplate).filter(hasOptions)
  return persistentMounts(next.TaskTemplate)
    .filter(
      (mount) => !hasOptions(mount) && currentMounts.some((old) => old.Source === mount.Source),
    )
    .map(
      ({ Source: name }) =>
        `volume ${name} keeps its options on nodes where it exists, and is a plain directory on other nodes`,
    )
}

function hasOptions(mount: MountSpec): boolean {
  return Object.keys(driverOptions(mount)).length > 0
}

function isSameVolume(mount: MountSpec, other: MountSpec): boolean {
  if (mount.Source !== other.Source) return false
  return isDeepStrictEqual({ ...driverOptions(mount) }, { ...driverOptions(other) })
}

function mountsOf(spec: ServiceSpec | undefined): readonly MountSpec[] {
  return spec?.TaskTemplate.ContainerSpec.Mounts ?? []
}

function mountProblem(store: Pick<StoreView, 'cluster'>, mount: MountSpec): string | undefined {
  const problem = mountOptionProblem(mount)
  if (problem !== undefined) return problem
  if (isComposeMount(mount) && !features(store).volumeIdentities) {
    return (
      'the bind mounts of `skein deploy` are not supported by every node yet; ' +
      'see `skein swarm upgrade`, or use `skein stack deploy`'
    )
  }
  const newer = tmpfsOptions(mount).find((option) => option !== 'exec' && option !== 'noexec')
  if (newer !== undefined && !features(store).tmpfsOptions) {
    return `tmpfs option ${newer} is not supported by every node yet; see \`skein swarm upgrade\``
  }
  const { DriverConfig: driver = {} } = mount.VolumeOptions ?? {}
  const { Name: name = '', Options: options = {} } = driver
  if (name !== '' && name !== LOCAL_DRIVER) {
    return (
      `volume driver "${name}" is not supported; use driver local with the options type, device and ` +
      'o (NFS, CIFS, disks), or mount the storage on the nodes and use a mount of type bind'
    )
  }
  if (Object.keys(options).length === 0) return undefined
  return features(store).volumeOptions
    ? volumeOptionProblem(options)
    : 'volume options are not supported by every node yet; see `skein swarm upgrade`'
}
