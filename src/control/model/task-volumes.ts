/**
 * Determines which of a task's mounts hold node-local data, meaning named volumes stored on the
 * node's own disks. Anonymous volumes, volumes named after the task, tmpfs and network file systems
 * do not count. The specs passed in must have their volume options decrypted.
 */
import { isSwarmError } from '../../base/errors.ts'
import { NOT_ON_DISK, PER_NODE } from '../../store/specs/local-volume.ts'
import type { Labels, MountSpec, ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { expandTemplate, templateValues } from '../../store/specs/task-templates.ts'
import type { StoreView } from '../../store/view.ts'
import { specsInUse } from './canaries.ts'
import { isGroupAnchor } from '../../store/specs/single-host.ts'

/**
 * Matches a template that gives every task a different name. `.Task.Name` contains the task's ID.
 */
const PER_TASK = /\{\{(?:(?!\{\{)[^}])*\.Task\.(?:ID|Name)\b/

/** Returns the mounts of named volumes that later tasks will also mount. */
export function persistentMounts({ ContainerSpec: { Mounts } }: TaskSpec): readonly MountSpec[] {
  return (Mounts ?? []).filter(({ Type: type, Source: source }) => {
    return type === 'volume' && Boolean(source) && !PER_TASK.test(source ?? '')
  })
}

export function hasPersistentMounts(service: Service): boolean {
  return specsInUse(service).some(({ TaskTemplate }) => persistentMounts(TaskTemplate).length > 0)
}

/** Returns the mounts that hold node-local data. */
export function localMounts(spec: TaskSpec): readonly MountSpec[] {
  return persistentMounts(spec).filter(
    (mount) => !NOT_ON_DISK.test(driverOptions(mount)['type'] ?? ''),
  )
}

/** Leaves out the anchors of groups, which tie a task to a node but never have any files. */
export function mountsWithData(spec: TaskSpec): readonly MountSpec[] {
  return localMounts(spec).filter(({ Source }) => !isGroupAnchor(Source))
}

/** Returns the names of the local volumes, without expanding their templates. */
export function localVolumeNames({ TaskTemplate }: ServiceSpec): string[] {
  return [...new Set(localMounts(TaskTemplate).map(({ Source: source = '' }) => source))]
}

/** Whether all local volumes can be copied. Sealed options count as tying a volume to its node. */
export function isCopyable(spec: TaskSpec): boolean {
  if (spec.ContainerSpec.SealedOptions !== undefined) return false
  return localMounts(spec).every(
    (mount) => !hasOptions(mount) && !PER_NODE.test(mount.Source ?? ''),
  )
}

/** The `driver_opts` of a volume. */
export function driverOptions({ VolumeOptions }: MountSpec): Labels {
  return VolumeOptions?.DriverConfig?.Options ?? {}
}

export function hasOptions(mount: MountSpec): boolean {
  return Object.keys(driverOptions(mount)).length > 0
}

/** Returns the sorted names of `mounts`, with templates expanded for the task and its node. */
export function volumeNames(
  store: Pick<StoreView, 'get'>,
  task: Parameters<typeof templateValues>[0]['task'],
  mounts: readonly MountSpec[],
): readonly string[] {
  const [node, service] = [store.get('nodes', task.nodeId), store.get('services', task.serviceId)]
  // A task without a node has empty labels, just as it has an empty host name.
  const unplaced = task.nodeId === '' && { nodeLabels: { labels: {}, sampleLabel: () => '' } }
  const values = { ...templateValues({ task, node, service }), ...unplaced }
  const names = mounts.map(({ Source: source = '' }) => {
    try {
      return expandTemplate(source, values)
    } catch (error) {
      // Keep the unexpanded name. The node will reject a task with a bad template and report why.
      if (isSwarmError(error, 'INVALID_ARGUMENT')) return source
      throw error
    }
  })
  return [...new Set(names)].toSorted()
}

/** Whether the task has had a container, which may have written to its volumes. */
export function hasStarted({ status }: Task): boolean {
  return status.state === 'running' || status.container !== undefined
}

/** Formats names as `volume a` or `volumes a, b`. */
export function formatVolumes(names: readonly string[]): string {
  return `${names.length === 1 ? 'volume' : 'volumes'} ${names.join(', ')}`
}
