/** Removes the mounts, the network namespace and the files of a container that has exited. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import type { CleanUpComponents } from '../../host/clean-ups.ts'
import { removeTree } from '../../host/files/tree-removal.ts'
import { openMounter, type Mounter } from '../../host/mount.ts'
import type { TaskNetworks } from '../executor.ts'
import { ID_MAPPING_FILE } from '../shared/id-mapping.ts'
import { removeMemoryFiles } from '../shared/memory-files.ts'
import { cleanUpAfterExit, isStandaloneDirectory } from '../shared/task-cleanup.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { removeParents } from './cgroup-parent.ts'
import { removeCgroup } from './cgroup-removal.ts'
import { removeCheckFile } from './check-container.ts'
import { RUNTIME_STATE_ROOT } from './runtime.ts'
import { SubpathMounts } from './subpath-mounts.ts'

interface Components extends CleanUpComponents {
  readonly network: TaskNetworks | undefined
  readonly mounter: Mounter
  readonly subpaths: SubpathMounts
}

/** `deleteContainer` removes the runtime's own state. Idempotent. */
export async function releaseBundle(
  components: Components,
  directory: string,
  deleteContainer: () => Promise<void>,
): Promise<void> {
  const { network, mounter, subpaths } = components
  const { id } = new TaskFiles(directory)
  const has = (name: string): boolean => existsSync(join(directory, name))
  if (!['config.json', 'rootfs', 'rootfs.new', ID_MAPPING_FILE].some(has)) return
  await Promise.all([
    // A standalone container's network namespace is managed elsewhere.
    isStandaloneDirectory(directory) ? undefined : network?.detach(id),
    deleteContainer(),
  ])
  if (has(ID_MAPPING_FILE)) {
    const { Staging } = await import('../userns/staging.ts')
    await new Staging(directory).remove(mounter)
  }
  await mounter.unmount(join(directory, 'rootfs'))
  await subpaths.release(id)
  await removeMemoryFiles(directory)
  await cleanUpAfterExit(directory, components)
}

/**
 * Releases a container whose runtime has since been uninstalled or no longer works. The runtime's
 * state is deleted too, or the runtime would refuse to create the container again once it is back.
 */
export async function releaseWithoutRuntime(
  components: Pick<Components, 'network' | 'cleanUps'> & { readonly clock: Clock },
  directory: string,
  volumesDirectory: string,
): Promise<void> {
  const { id } = new TaskFiles(directory)
  const mounter = await openMounter()
  const subpaths = new SubpathMounts(mounter, volumesDirectory)
  await releaseBundle({ ...components, mounter, subpaths }, directory, async () => {
    await removeCgroup(components.clock, directory)
    removeParents(directory)
    for (const name of ['crun', 'runc']) {
      const stateRoot = join(RUNTIME_STATE_ROOT, name)
      await removeTree(join(stateRoot, id))
      await removeCheckFile({ stateRoot }, id)
    }
  })
}
