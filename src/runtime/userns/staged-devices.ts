/**
 * A runtime cannot create devices in a user namespace. It would bind the host's nodes, which the
 * container may not open, so the container gets nodes of its own from the staging directory.
 */
import { chmod, chown, mkdir } from 'node:fs/promises'
import { relative } from 'node:path'
import { Directory } from '../../host/files/rooted-files.ts'
import { isAtOrBelow } from '../../host/mount-table.ts'
import { placeNode } from '../hotplug/device-nodes.ts'
import type { ContainerDevices } from '../oci/devices.ts'
import { ROOT, withHostOwner, type IdMapping } from '../shared/id-mapping.ts'
import type { OciMount } from '../shared/mounts.ts'
import type { Staging } from './staging.ts'

/** Creates the nodes, and returns their mounts. */
export async function stageDevices(
  devices: ContainerDevices,
  staging: Staging,
  mapping: IdMapping,
): Promise<OciMount[]> {
  const mounts: OciMount[] = []
  const addMount = (destination: string): OciMount => {
    const mount = {
      destination,
      type: 'bind',
      source: staging.nextPath(),
      options: ['bind', 'rprivate'],
    }
    mounts.push(mount)
    return mount
  }
  const mountOf = (path: string): OciMount | undefined =>
    mounts.find(({ destination }) => isAtOrBelow(path, destination))
  const { uid, gid } = withHostOwner(ROOT, mapping)
  for (const target of wholeDirectories(devices)) {
    if (mountOf(target) !== undefined) continue
    const { source } = addMount(target)
    await mkdir(source)
    await chown(source, uid, gid)
    await chmod(source, 0o755)
  }
  await using root = await Directory.openRoot(staging.path)
  for (const node of devices.nodes) {
    const { source, destination } = mountOf(node.path) ?? addMount(node.path)
    const path = `/${relative(staging.path, source)}${node.path.slice(destination.length)}`
    await placeNode(root, { ...node, path }, mapping)
  }
  return mounts
}

/**
 * Returns the directories that are mounted as a whole, parents first. That lets them gain nodes
 * later, whereas a node in the container's own /dev could not be opened.
 */
function wholeDirectories({ mirror }: ContainerDevices): string[] {
  const { directories = [], reservedPaths = [] } = mirror ?? {}
  return directories
    .map(({ target }) => target)
    .filter((target) => !isAtOrBelow('/dev', target))
    .filter((target) => !reservedPaths.some((reserved) => isAtOrBelow(target, reserved)))
    .toSorted()
}
