/** Finds the images in a content store without the help of the tag table. */
import { isSwarmError } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'
import { documentsOf, readImageTree, type ImageTree } from '../oci/image-tree.ts'
import type { ContentStore } from './content-store.ts'

/** Returns the indexes and manifests that no other index refers to. */
export async function findStoredRoots(content: ContentStore): Promise<Digest[]> {
  const trees: ImageTree[] = []
  for (const digest of content.digests()) {
    try {
      trees.push(await readImageTree(content, digest))
    } catch (error) {
      // The blob is a config or a layer, or is damaged too.
      if (!isSwarmError(error, 'INVALID_ARGUMENT', 'STORAGE_CORRUPT')) throw error
    }
  }
  const children = new Set(
    trees.flatMap((tree) => documentsOf(tree).filter((digest) => digest !== tree.digest)),
  )
  return trees.map(({ digest }) => digest).filter((digest) => !children.has(digest))
}
