/** Finds the images in a content store without the help of the tag table. */
import { ignoreCode } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'
import { documentsOf, readImageTree, type ImageTree } from '../oci/image-tree.ts'
import type { ContentStore } from './content-store.ts'

/** Returns the indexes and manifests that no other index refers to. */
export async function findStoredRoots(content: ContentStore): Promise<Digest[]> {
  const trees: ImageTree[] = []
  for (const digest of content.digests()) {
    // The blob is a config or a layer, or is damaged too.
    const unreadable = ignoreCode('INVALID_ARGUMENT', 'STORAGE_CORRUPT')
    const tree = await readImageTree(content, digest).catch(unreadable)
    if (tree !== undefined) trees.push(tree)
  }
  const children = new Set(
    trees.flatMap((tree) => documentsOf(tree).filter((digest) => digest !== tree.digest)),
  )
  return trees.map(({ digest }) => digest).filter((digest) => !children.has(digest))
}
