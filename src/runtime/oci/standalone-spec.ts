/** The parts of `config.json` that only standalone containers can configure. */
import type { StandaloneSettings } from '../standalone-container.ts'
import type { SharedNamespaces, TaskPlan } from '../executor.ts'
import type { OciMount } from '../shared/mounts.ts'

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
  { local = {}, namespaces = {} }: Pick<TaskPlan, 'local' | 'namespaces'>,
): OciMount[] {
  const { isPrivileged = false, shmBytes = 0 } = local
  return mounts.map((mount) => {
    if (mount.destination === '/dev/shm') return buildShmMount(mount, namespaces.ipc, shmBytes)
    if (!isPrivileged || !mount.destination.startsWith('/sys')) return mount
    return { ...mount, options: mount.options.map((option) => (option === 'ro' ? 'rw' : option)) }
  })
}

/**
 * Builds the /dev/shm mount. If the container shares an IPC namespace, this is a bind mount of the
 * /dev/shm of that namespace's owner.
 */
function buildShmMount(base: OciMount, ipc: string | undefined, sizeBytes: number): OciMount {
  if (ipc !== undefined) {
    const source = ipc === '' ? '/dev/shm' : ipc.replace(/ns\/ipc$/, 'root/dev/shm')
    return { destination: base.destination, type: 'bind', source, options: ['rbind', 'rprivate'] }
  }
  if (sizeBytes === 0) return base
  const others = base.options.filter((option) => !option.startsWith('size='))
  return { ...base, options: [...others, `size=${sizeBytes}`] }
}

/** Returns the masked and read-only paths: the defaults, unless the container overrides them. */
export function restrictedPaths(
  local: StandaloneSettings = {},
  defaults: { readonly masked: readonly string[]; readonly readonly: readonly string[] },
): { readonly maskedPaths: readonly string[]; readonly readonlyPaths: readonly string[] } {
  const { isPrivileged = false, maskedPaths, readonlyPaths } = local
  return {
    maskedPaths: maskedPaths ?? (isPrivileged ? [] : defaults.masked),
    readonlyPaths: readonlyPaths ?? (isPrivileged ? [] : defaults.readonly),
  }
}
