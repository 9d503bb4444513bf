/** What the swarm makes of names that images get on this node. */
import type { Requester } from '../identity/requester.ts'
import type { Digest } from './oci/digest.ts'
import type { SwarmNames } from './swarm-ports.ts'
import { familiar } from './oci/reference.ts'

/** Tells the swarm of names that were given here; a line for each that means something else. */
export async function publishNames(
  names: SwarmNames,
  named: ReadonlyMap<string, Digest>,
  asker: Requester | undefined,
): Promise<readonly string[]> {
  const isKnown = await names.publish(asker)
  const others = [...named].filter(([name, digest]) => {
    const found = names.get(name)
    return found !== undefined && found.digest !== digest
  })
  const why = isKnown
    ? 'a manager has another image under this name: services use that one until this one is ' +
      'loaded on a manager'
    : 'services use the image that had this name before, until the swarm has a leader'
  return others.map(([name]) => `${familiar(name)}: ${why}`)
}
