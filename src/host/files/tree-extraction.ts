/** Feeds a tar archive to a `TreeWriter`, which creates the small files in batches. */
import { assert } from '../../base/assert.ts'
import type { TarEntry } from '../../formats/tar/tar-header.ts'
import type { TarReader } from '../../formats/tar/tar-reader.ts'
import type { SmallFile } from './file-creation.ts'
import { SMALL_FILE_BYTES } from './file-inspection.ts'
import type { TreeWriter } from './tree-writer.ts'

/** The operations that write one entry. */
export interface EntryPlan {
  /** Locates and creates the entry. Returns the writer that receives its content. */
  readonly begin: () => Promise<TreeWriter>
  /** Runs after the writer has ended the entry. */
  readonly complete?: () => Promise<void>
  /** If set, a small file may be created like this instead, provided that its name is free. */
  readonly batch?: (Omit<SmallFile, 'content'> & { readonly writer: TreeWriter }) | undefined
}

/**
 * Writes the entries of an archive. The caller must then finish the reader and its writers.
 * @param planEntry is called as soon as a header has been read, and may throw to reject the archive
 */
export async function extractArchive(
  tar: AsyncIterable<Uint8Array>,
  reader: TarReader,
  planEntry: (entry: TarEntry) => EntryPlan,
): Promise<void> {
  let plan: EntryPlan | undefined
  /** Undefined while a small file is collected in `content`. */
  let writer: TreeWriter | undefined
  let content = Buffer.alloc(0)
  let filled = 0
  for await (const chunk of tar) {
    for (const event of reader.push(chunk)) {
      if (event.type === 'entry') {
        plan = planEntry(event.entry)
        writer = plan.batch !== undefined && isSmall(event.entry) ? undefined : await plan.begin()
        if (writer === undefined) content = Buffer.allocUnsafe(event.entry.sizeBytes)
        filled = 0
      } else if (event.type === 'hole') writer?.skip(event.sizeBytes)
      else if (event.type === 'entryEnd') await (writer ? end(writer, plan) : add(content, plan))
      else if (writer === undefined) {
        content.set(event.bytes, filled)
        filled += event.bytes.length
      } else await writer.write(event.bytes)
    }
  }
}

function isSmall({ type, sparse, sizeBytes }: TarEntry): boolean {
  return type === 'file' && sparse === undefined && sizeBytes <= SMALL_FILE_BYTES
}

function add(content: Buffer, plan: EntryPlan | undefined): Promise<void> {
  assert(plan?.batch !== undefined, 'a small file must have a plan')
  const { writer, entry, modifiedNs } = plan.batch
  return writer.addFile({ entry, content, modifiedNs }, async () => {
    await plan.begin()
    await writer.write(content)
    await end(writer, plan)
  })
}

async function end(writer: TreeWriter, plan: EntryPlan | undefined): Promise<void> {
  await writer.end()
  await plan?.complete?.()
}
