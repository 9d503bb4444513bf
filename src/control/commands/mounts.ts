/**
 * Which mounts a service may ask for. Volumes have Docker's driver `local`; what cannot be
 * mounted on any node is refused when the service is created, not by its tasks.
 */
import { isDeepStrictEqual } from 'node:util'
import { SwarmError } from '../../base/errors.ts'
import { LOCAL_DRIVER, volumeOptionProblem } from '../../store/specs/local-volume.ts'
import { features } from '../../store/features.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isLost, isWanted } from '../orchestrator/slots.ts'
import { hasStarted, lastingMounts, optionsOf } from '../volumes/task-volumes.ts'

/** Refuses what no node can mount. What `before` has may stay. @throws INVALID_ARGUMENT */
export function assertMounts(
  store: Pick<StoreView, 'cluster'>,
  spec: ServiceSpec,
  before?: ServiceSpec,
): void {
  const known = mountsOf(before)
  for (const mount of mountsOf(spec)) {
    const fault = faultOf(store, mount)
    if (fault === undefined || known.some((each) => isDeepStrictEqual(each, mount))) continue
    const message = `service "${spec.Name}": mount at ${mount.Target}: ${fault}`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
}

/**
 * A node rejects a task that asks for an existing volume with other options, and by then the update
 * has stopped the old task. So such an update is refused while the volume is in use on a node of
 * the service. @throws INVALID_ARGUMENT
 */
export function assertVolumeOptionsKept(
  store: StoreView,
  service: Service,
  next: ServiceSpec,
): void {
  const known = mountsOf(service.spec)
  const changed = lastingMounts(next.TaskTemplate).filter((mount) => {
    // Without options, a mount takes the volume as it is.
    return hasOptions(mount) && !known.some((old) => isSameVolume(old, mount))
  })
  if (changed.length === 0) return
  const isActive = (task: Task): boolean =>
    isWanted(task) && hasStarted(task) && !isLost(store, task)
  const own = store.find('tasks', 'serviceId', service.id).filter(isActive)
  const nodeIds = [...new Set(own.map(({ nodeId }) => nodeId))]
  const tasks = nodeIds.flatMap((nodeId) => store.find('tasks', 'nodeId', nodeId).filter(isActive))
  for (const mount of changed) {
    const users = tasks.filter(({ spec }) => {
      return lastingMounts(spec).some(
        (old) => old.Source === mount.Source && !isSameVolume(old, mount),
      )
    })
    if (users.length > 0) throw optionsChanged(store, { service, mount, users })
  }
}

function optionsChanged(
  store: StoreView,
  conflict: {
    readonly service: Service
    readonly mount: MountSpec
    readonly users: readonly Task[]
  },
): SwarmError {
  const { service, mount, users } = conflict
  const hostnames = users.map(({ nodeId }) => store.get('nodes', nodeId)?.description.hostname)
  const nodes = [...new Set(hostnames.filter((name) => name !== undefined))].toSorted().join(', ')
  const scales = [...new Set(users.map(({ serviceName }) => serviceName))].toSorted().join(', ')
  return new SwarmError(
    'INVALID_ARGUMENT',
    `service "${service.spec.Name}": volume ${mount.Source} exists with other options (driver_opts), ` +
      'and the options of a volume cannot change. Give the volume a new name; or scale to 0 or remove ' +
      `${scales}, run "skein volume rm ${mount.Source}" on ${nodes}, and try again`,
  )
}

/** A warning for each volume that keeps its options although `next` no longer states them. */
export function droppedOptionWarnings(before: ServiceSpec, next: ServiceSpec): readonly string[] {
  const known = lastingMounts(before.TaskTemplate).filter(hasOptions)
  return lastingMounts(next.TaskTemplate)
    .filter((mount) => !hasOptions(mount) && known.some((old) => old.Source === mount.Source))
    .map(
      ({ Source: name }) =>
        `volume ${name}: keeps its options on the nodes that have it, and is a plain directory on other nodes`,
    )
}

function hasOptions(mount: MountSpec): boolean {
  return Object.keys(optionsOf(mount)).length > 0
}

function isSameVolume(one: MountSpec, other: MountSpec): boolean {
  if (one.Source !== other.Source) return false
  return isDeepStrictEqual({ ...optionsOf(one) }, { ...optionsOf(other) })
}

function mountsOf(spec: ServiceSpec | undefined): readonly MountSpec[] {
  return spec?.TaskTemplate.ContainerSpec.Mounts ?? []
}

function faultOf(store: Pick<StoreView, 'cluster'>, mount: MountSpec): string | undefined {
  const { Type: type, VolumeOptions: { DriverConfig: driver = {} } = {} } = mount
  if (type === 'npipe') return 'named pipes (npipe) exist on Windows only'
  if (type === 'cluster') {
    return 'volumes of the whole cluster are not supported; use a volume with the options type=nfs or type=cifs'
  }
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
    : 'options of volumes: not every node can do that yet; see `skein swarm upgrade`'
}
