/** Tells the swarm about the image names that were assigned on this node. */
import type { Requester } from '../identity/requester.ts'
import type { Digest } from './oci/digest.ts'
import type { SwarmNames } from './swarm-interfaces.ts'
import { familiarName } from './oci/reference.ts'

/**
 * Publishes newly assigned names. Returns a warning for each name that the swarm still resolves to
 * a different image.
 */
export async function publishNames(
  names: SwarmNames,
  named: ReadonlyMap<string, Digest>,
  requester: Requester | undefined,
): Promise<readonly string[]> {
  const isPublished = await names.publish(requester)
  const conflicts = [...named].filter(([name, digest]) => {
    const found = names.get(name)
    return found !== undefined && found.digest !== digest
  })
  const warning = isPublished
    ? 'a manager has a different image with this name; services use that image until this one is ' +
      'loaded on a manager'
    : 'services keep using the previous image with this name until the swarm has a leader'
  return conflicts.map(([name]) => `${familiarName(name)}: ${warning}`)
}
