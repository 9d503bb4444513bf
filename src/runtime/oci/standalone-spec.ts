/** The parts of `config.json` that Docker's service API has no fields for. */
import { relabellingOf, type Relabelling } from '../../store/specs/relabel-options.ts'
import type { StandaloneSettings } from '../standalone-container.ts'
import type { SharedNamespaces, TaskPlan } from '../executor.ts'
import type { OciMount } from '../shared/mounts.ts'
import { containerLabels, type SelinuxLabels } from './security/selinux.ts'

/** Returns a standalone container's settings, or those of them that a service can have too. */
export function settingsOf({ task, local }: Pick<TaskPlan, 'task' | 'local'>): StandaloneSettings {
  return local ?? task.spec.RunOptions ?? {}
}

/** A standalone container's labels are not consulted, because it inherits those of its image. */
export function relabelModesOf({ task, local }: Pick<TaskPlan, 'task' | 'local'>): Relabelling {
  return local === undefined ? relabellingOf(task.spec.ContainerSpec) : (local.relabel ?? {})
}

/**
 * Returns a container's SELinux labels. As in Docker, its processes have none if it is privileged
 * or in the host's PID or IPC namespace, unless it asks for a label.
 */
export function labelsOf(
  plan: Pick<TaskPlan, 'task' | 'local'>,
  host: Required<SelinuxLabels>,
): SelinuxLabels {
  const { id, serviceId, spec } = plan.task
  const { isPrivileged = false, processes, ipc } = settingsOf(plan)
  const requested = spec.ContainerSpec.Privileges?.SELinuxContext ?? {}
  const isExempt = isPrivileged || processes === 'host' || ipc === 'host'
  const overrides = Object.values(requested).some(Boolean) ? requested : { Disable: isExempt }
  // With categories of its own, each task would lock the others out of a mount with `Z`.
  const hasPrivateMount = Object.values(relabelModesOf(plan)).includes('Z')
  return containerLabels((hasPrivateMount && serviceId) || id, host, overrides)
}

/**
 * Returns the entries for one namespace type: one entry for a new or shared namespace, or none to
 * use the host's.
 */
export function namespaceEntries(
  type: Exclude<keyof SharedNamespaces, 'network'>,
  shared: SharedNamespaces = {},
): object[] {
  const path = shared[type]
  if (path === undefined) return [{ type }]
  return path === '' ? [] : [{ type, path }]
}

/** Applies the container's settings to the system mounts. */
export function applyMountSettings(
  mounts: readonly OciMount[],
  plan: Pick<TaskPlan, 'task' | 'local' | 'namespaces'>,
): OciMount[] {
  const { namespaces = {} } = plan
  const { isPrivileged = false, shmBytes = 0 } = settingsOf(plan)
  return mounts.map((mount) => {
    if (mount.destination === '/dev/shm') return buildShmMount(mount, namespaces.ipc, shmBytes)
    if (!isPrivileged || !mount.destination.startsWith('/sys')) return mount
    return { ...mount, options: mount.options.map((option) => (option === 'ro' ? 'rw' : option)) }
  })
}

/** Builds the /dev/shm mount. `subpath-mounts.ts` provides that of another container. */
function buildShmMount(base: OciMount, ipc: string | undefined, sizeBytes: number): OciMount {
  if (ipc === '') {
    const source = '/dev/shm'
    return { destination: base.destination, type: 'bind', source, options: ['rbind', 'rprivate'] }
  }
  if (sizeBytes === 0) return base
  const others = base.options.filter((option) => !option.startsWith('size='))
  return { ...base, options: [...others, `size=${sizeBytes}`] }
}

/** Returns the masked and read-only paths: the defaults, unless the container overrides them. */
export function restrictedPaths(
  settings: StandaloneSettings,
  defaults: { readonly masked: readonly string[]; readonly readonly: readonly string[] },
): { readonly maskedPaths: readonly string[]; readonly readonlyPaths: readonly string[] } {
  const { isPrivileged = false, maskedPaths, readonlyPaths } = settings
  return {
    maskedPaths: maskedPaths ?? (isPrivileged ? [] : defaults.masked),
    readonlyPaths: readonlyPaths ?? (isPrivileged ? [] : defaults.readonly),
  }
}
