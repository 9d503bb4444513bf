/**
 * Implements `--cgroup-parent`. The runtime creates missing parents but deletes only the
 * container's own cgroup. Each container therefore records the parents that exist only for Skein's
 * containers, and the last one to exit removes them. Parents that someone else created are never
 * removed.
 *
 * The calls are synchronous, so that one container's cleanup cannot interleave with another's
 * start.
 */
import { existsSync, readFileSync, readdirSync, rmSync, rmdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { hasErrno } from '../../base/errors.ts'
import type { TaskPlan } from '../executor.ts'
import { isSlice, scopeCgroup, sliceCgroup, sliceOf } from '../shared/task-scope.ts'
import { CGROUP_ROOT } from '../../host/mount-table.ts'

/** Parent cgroup of containers that have no systemd scope. */
export const DEFAULT_PARENT = '/skein'
/** The file in a container's directory that lists the directories to remove, one per line. */
const RECORD_FILE = 'cgroup-parents'

/**
 * Returns the path of a container's cgroup. With scopes, a slice receives the container's whole
 * scope. Any other parent receives only the container, and its monitor stays in the scope.
 */
export function containerCgroup({ task, local }: TaskPlan, hasScopes: boolean): string {
  const parent = local?.cgroupParent
  if (hasScopes && (parent === undefined || isSlice(parent))) {
    return join(scopeCgroup(task.id, sliceOf(local)), task.id)
  }
  if (parent === undefined) return join(DEFAULT_PARENT, task.id)
  return join('/', isSlice(parent) ? sliceCgroup(parent) : parent, task.id)
}

/** Whether the container has a custom parent cgroup that systemd does not manage. */
export function ownsCgroupParent({ local }: TaskPlan, hasScopes: boolean): boolean {
  const parent = local?.cgroupParent
  return parent !== undefined && !(hasScopes && isSlice(parent))
}

/** Records the parents of `cgroup` that the runtime will create, or has created for others. */
export function recordParents(directory: string, cgroup: string, root = CGROUP_ROOT): void {
  const shared = recordedByAll(directory)
  const parents = hierarchies(root)
    .flatMap((hierarchy) => ancestors(cgroup).map((path) => join(hierarchy, path)))
    .filter((path) => shared.has(path) || !existsSync(path))
  writeFileSync(join(directory, RECORD_FILE), parents.join('\n'))
}

/** Removes the recorded parents that no other container needs. */
export function removeParents(directory: string): void {
  const parents = readRecord(directory)
  if (parents.length === 0) return
  rmSync(join(directory, RECORD_FILE))
  const needed = recordedByAll(directory)
  for (const path of parents.filter((parent) => !needed.has(parent))) {
    try {
      rmdirSync(path)
    } catch (error) {
      // The runtime does not use every hierarchy, and another program may have joined the cgroup.
      if (!hasErrno(error, 'ENOENT', 'EBUSY', 'ENOTEMPTY', 'EROFS')) throw error
    }
  }
}

/** Version 2 has one hierarchy, and version 1 has one for each group of controllers. */
export function hierarchies(root = CGROUP_ROOT): readonly string[] {
  if (existsSync(join(root, 'cgroup.controllers'))) return [root]
  const entries = existsSync(root) ? readdirSync(root, { withFileTypes: true }) : []
  return entries.filter((entry) => entry.isDirectory()).map(({ name }) => join(root, name))
}

/** Returns the parents of an absolute path, deepest first, without the root. */
function ancestors(path: string): readonly string[] {
  const parent = dirname(path)
  return parent === '/' ? [] : [parent, ...ancestors(parent)]
}

/** Returns the parents that `directory` and the other containers have recorded. */
function recordedByAll(directory: string): ReadonlySet<string> {
  const containers = dirname(directory)
  return new Set(readdirSync(containers).flatMap((id) => readRecord(join(containers, id))))
}

function readRecord(directory: string): readonly string[] {
  const path = join(directory, RECORD_FILE)
  const lines = existsSync(path) ? readFileSync(path, 'utf8').split('\n') : []
  return lines.filter((line) => line !== '')
}
