/**
 * The clones of one volume's large files, from a pause until they have been read. They have no
 * names, so the file system frees them after a crash or a power cut.
 */
import type { FileHandle } from 'node:fs/promises'
import { ignoreErrno } from '../../base/errors.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import { openUnlinkedFile } from '../../host/files/unlinked-file.ts'
import type { ClonedFile } from '../../volumes/scanning/file-reading.ts'
import { CLONE_HEADROOM, descriptorPath, maybeClone } from '../../volumes/shared-extents.ts'

/** Reading a smaller file is about as fast as cloning it. */
const FILE_BYTES_MIN = 512 << 10
/** Each clone holds a descriptor. Further files are read during the pause. */
const CLONES_MAX = 512

export class SnapshotClones implements AsyncDisposable {
  readonly files: ClonedFile[] = []
  readonly #directory: string
  #clonedBytes = 0

  /** `directory` must be on the volume's file system. */
  constructor(directory: string) {
    this.#directory = directory
  }

  /** Returns false if the caller has to read the file now. */
  async maybeAdd(original: ClonedFile): Promise<boolean> {
    const { sizeBytes } = original.file
    if (sizeBytes < FILE_BYTES_MIN || this.files.length === CLONES_MAX) return false
    const neededBytes = (this.#clonedBytes + sizeBytes) * CLONE_HEADROOM
    if (neededBytes > (await bytesAboveReserve(this.#directory))) return false
    const handle = await this.#clone(original.handle)
    if (handle === undefined) return false
    this.#clonedBytes += sizeBytes
    this.files.push({ ...original, handle })
    return true
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { handle } of this.files.splice(0)) await handle.close()
  }

  async #clone(original: FileHandle): Promise<FileHandle | undefined> {
    await using unused = new AsyncDisposableStack()
    const opening = openUnlinkedFile(this.#directory).catch(ignoreErrno('ENOSPC', 'EDQUOT'))
    const clone = unused.use(await opening)
    if (!clone || !(await maybeClone(descriptorPath(original), descriptorPath(clone))))
      return undefined
    unused.move()
    return clone
  }
}
