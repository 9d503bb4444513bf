/** Locates a container's cgroups, in both version 1 and version 2. */
import { join } from 'node:path'
import { readTextFile } from '../../base/json-file.ts'
import { CGROUP_ROOT } from '../../host/mount-table.ts'

/** A container's cgroup directories, keyed by controller. The key `unified` is version 2. */
export type Cgroups = ReadonlyMap<string, string>

/**
 * Finds the cgroups of container `id`. The result is empty if the container has no cgroups of its
 * own.
 */
export async function findCgroups(pid: number, id: string): Promise<Cgroups> {
  const lines = (await readTextFile(`/proc/${pid}/cgroup`))?.split('\n') ?? []
  const found = new Map<string, string>()
  for (const line of lines) {
    const [, controllers = '', path = ''] = /^\d+:([^:]*):(.*)$/.exec(line) ?? []
    // A privileged container, such as BuildKit's, may move its processes to a child cgroup.
    const start = `${path}/`.indexOf(`/${id}/`)
    if (start === -1) continue
    const own = `${path.slice(0, start)}/${id}`
    const hierarchy = controllers.replace(/^name=/, '')
    for (const name of hierarchy === '' ? ['unified'] : hierarchy.split(',')) {
      found.set(name, join(CGROUP_ROOT, hierarchy, own))
    }
  }
  return found
}
