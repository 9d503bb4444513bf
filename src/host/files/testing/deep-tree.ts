/** Builds the kind of tree that a runaway recursive copy leaves. */
import { mkdir, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Creates `path` with a chain of directories in it, and a file of four bytes at the bottom. */
export async function nestDirectories(
  path: string,
  { depth, nameLength }: { readonly depth: number; readonly nameLength: number },
): Promise<void> {
  await mkdir(path, { recursive: true })
  await writeFile(join(path, 'file'), 'deep')
  // Wrapping the tree again and again keeps every path that is used here short.
  for (let level = 0; level < depth; level += 1) {
    await mkdir(`${path}.outer`)
    await rename(path, join(`${path}.outer`, 'd'.repeat(nameLength)))
    await rename(`${path}.outer`, path)
  }
}
