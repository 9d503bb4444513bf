/** Gives the files that are read from a remapped container the owners that the container sees. */
import type { ArchiveItem } from '../host/files/tree-archive.ts'
import { ROOT, withContainerOwner, withHostOwner } from '../runtime/shared/id-mapping.ts'
import type { IdMapping } from '../runtime/shared/id-mapping.ts'

const CAPABILITY = 'security.capability'

/** Revision 3 of the attribute adds the host ID of the namespace's root (capabilities(7)). */
const REVISION_2_BYTES = 20
const REVISION_3_BYTES = 24
const REVISION_OFFSET = 3

/** @yields each item, unchanged if there is no mapping */
export async function* withContainerOwners(
  items: AsyncIterable<ArchiveItem>,
  mapping: IdMapping | undefined,
): AsyncGenerator<ArchiveItem> {
  if (mapping === undefined) {
    yield* items
    return
  }
  for await (const item of items) {
    const xattrs = withPortableCapability(item.xattrs ?? {}, withHostOwner(ROOT, mapping).uid)
    yield { ...item, entry: withContainerOwner(item.entry, mapping), xattrs }
  }
}

/** File capabilities that name this node's mapping would have no effect anywhere else. */
function withPortableCapability(
  xattrs: Readonly<Record<string, Uint8Array>>,
  rootUid: number,
): Readonly<Record<string, Uint8Array>> {
  const value = Buffer.from(xattrs[CAPABILITY] ?? [])
  const isBound =
    value.length === REVISION_3_BYTES && value.readUInt32LE(REVISION_2_BYTES) === rootUid
  if (!isBound) return xattrs
  value[REVISION_OFFSET] = 2
  return { ...xattrs, [CAPABILITY]: value.subarray(0, REVISION_2_BYTES) }
}
