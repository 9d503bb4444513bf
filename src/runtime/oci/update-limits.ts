/** Changes the limits of a running container. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { runTool } from '../../host/run-command.ts'
import type { TaskLimits } from '../executor.ts'
import { findCgroups } from '../operations/cgroup.ts'
import { runningProcess } from '../operations/running-process.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import type { CgroupInfo } from './cgroup-info.ts'
import { cgroupResources } from './resources.ts'
import { runtimeCommand, type OciRuntime } from './runtime.ts'

/** @throws RUNTIME_FAILED */
export async function updateContainerLimits(
  { runtime, cgroups }: { readonly runtime: OciRuntime; readonly cgroups: CgroupInfo },
  files: TaskFiles,
  limits: TaskLimits,
): Promise<void> {
  const resources = cgroupResources(limits, cgroups)
  if ((limits.resources?.Limits?.Pids ?? 0) < 0 && cgroups.limits.has('pids')) {
    // runc would restore a limit that was removed behind its back, and crun 1.8 cannot remove one.
    if (runtime.name === 'runc') resources.pids = { limit: -1 }
    else await removePidsLimit(files)
  }
  const path = join(files.directory, 'limits.json')
  await writeFile(path, JSON.stringify(resources))
  await runTool(runtimeCommand(runtime, 'update', '--resources', path, files.id))
}

async function removePidsLimit(files: TaskFiles): Promise<void> {
  const groups = await findCgroups((await runningProcess(files)).pid, files.id)
  const directory = groups.get('pids') ?? groups.get('unified')
  if (directory !== undefined) await writeFile(join(directory, 'pids.max'), 'max')
}
