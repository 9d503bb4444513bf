/** Sets the owner and mode of directories in a container's root as its image specifies. */
import { lchown } from 'node:fs/promises'
import { Directory, ignoreUnresolved } from '../../host/files/rooted-files.ts'
import type { ReadyImage } from '../../image/interfaces.ts'

/**
 * Applies the image's directory owners and modes. Must be called once the root file system has been
 * fully assembled.
 */
export async function applyDirectoryAttributes(root: string, image: ReadyImage): Promise<void> {
  await using rootDirectory = await Directory.openRoot(root)
  for (const { path, uid, gid, mode } of image.directories ?? []) {
    await using directory = await rootDirectory.findDirectory(path).catch(ignoreUnresolved)
    // A later layer may have replaced the directory, or one of its parents, with a symlink.
    if (directory?.path !== path) continue
    if (process.getuid?.() === 0) await lchown(directory.at('.'), uid, gid)
    await directory.chmod('.', mode)
  }
}
