/** Gives directories of a container's root the owner and mode that its image wants. */
import { lchown } from 'node:fs/promises'
import { Directory, ignoreUnresolved } from '../../host/files/rooted-files.ts'
import type { ReadyImage } from '../../image/ports.ts'

/** To be called when the root is complete. */
export async function giveAttributes(root: string, image: ReadyImage): Promise<void> {
  await using top = await Directory.openRoot(root)
  for (const { path, uid, gid, mode } of image.directories ?? []) {
    await using directory = await top.findDirectory(path).catch(ignoreUnresolved)
    // A later layer may have put a link in its place, or above it.
    if (directory?.path !== path) continue
    if (process.getuid?.() === 0) await lchown(directory.at('.'), uid, gid)
    await directory.chmod('.', mode)
  }
}
