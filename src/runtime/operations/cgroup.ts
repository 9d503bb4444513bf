/** A container's place among the kernel's cgroups, in both versions. */
import { join } from 'node:path'
import { readTextFile } from '../../base/json-file.ts'

const TREE = '/sys/fs/cgroup'

/** The directories of a container's own cgroups; `unified` is version 2. */
export type Cgroups = ReadonlyMap<string, string>

/** By controller, as `memory`; empty when the container `id` has none of its own. */
export async function cgroupsOf(pid: number, id: string): Promise<Cgroups> {
  const lines = (await readTextFile(`/proc/${pid}/cgroup`))?.split('\n') ?? []
  const found = new Map<string, string>()
  for (const line of lines) {
    const [, controllers = '', path = ''] = /^\d+:([^:]*):(.*)$/.exec(line) ?? []
    if (!path.endsWith(`/${id}`)) continue
    const hierarchy = controllers.replace(/^name=/, '')
    for (const name of hierarchy === '' ? ['unified'] : hierarchy.split(',')) {
      found.set(name, join(TREE, hierarchy, path))
    }
  }
  return found
}

/** The number in a file of a cgroup; undefined when there is none, as for `max`. */
export async function cgroupNumber(
  directory: string | undefined,
  name: string,
): Promise<number | undefined> {
  if (directory === undefined) return undefined
  const value = Number.parseInt((await readTextFile(join(directory, name))) ?? '', 10)
  return Number.isNaN(value) ? undefined : value
}

/** The values of a file with a name and a number on each line, as `memory.stat`. */
export async function cgroupTable(
  directory: string | undefined,
  name: string,
): Promise<ReadonlyMap<string, number>> {
  if (directory === undefined) return new Map()
  const text = (await readTextFile(join(directory, name))) ?? ''
  return new Map(
    [...text.matchAll(/^(\S+) (\d+)$/gm)].map(([, key = '', value]) => [key, Number(value)]),
  )
}
