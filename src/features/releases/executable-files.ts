/**
 * The executables on this node, by digest: the running one, and those in a directory. Indexes are
 * kept only in memory, because building them again also verifies the files.
 */
import { createHash } from 'node:crypto'
import { mkdir, open, readdir, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { syncPath } from '../../base/durable-file.ts'
import { SwarmError, asStorageError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { LayerIndex } from '../../image/chunks/layer-index.ts'
import { PlainFile } from '../../image/chunks/plain-file.ts'
import type { LayerTarget } from '../../image/chunks/transfer/layer-exchange.ts'
import { digestFromHex, digestHex, isDigest, type Digest } from '../../image/oci/digest.ts'
import { DiskReserve } from '../../image/storage/disk-reserve.ts'
import type { LayerSource } from '../../image/unpack/layer-unpacker.ts'
import { removeTree } from '../../host/files/tree-removal.ts'
import type { DiskSpace } from '../../host/reclaimer.ts'

export class ExecutableFiles implements LayerTarget {
  readonly reserve: DiskReserve
  /** The digest of the running executable. Undefined in a checkout or an npm install. */
  readonly running: Digest | undefined
  readonly #runningFile: PlainFile | undefined
  readonly #directory: string
  readonly #stored = new Map<Digest, PlainFile>()
  readonly #writes = new SerialQueue()

  private constructor(directory: string, running: PlainFile | undefined, diskSpace?: DiskSpace) {
    this.#directory = directory
    this.#runningFile = running
    this.running = running?.digest
    this.reserve = new DiskReserve(directory, diskSpace)
  }

  /** Indexes every file, and deletes those that are damaged or unfinished. */
  static async open(
    directory: string,
    runningPath: string | undefined,
    diskSpace?: DiskSpace,
  ): Promise<ExecutableFiles> {
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const running = runningPath === undefined ? undefined : await PlainFile.open(runningPath)
    const files = new ExecutableFiles(directory, running, diskSpace)
    for (const name of await readdir(directory)) {
      const path = join(directory, name)
      const digest = `sha256:${name}`
      // A copy of the running executable is only waiting to be deleted, so it is not read.
      const isUnknown = isDigest(digest) && digest !== running?.digest
      const file = isUnknown ? await PlainFile.open(path) : running
      if (file?.digest === digest) files.#stored.set(file.digest, file)
      else await removeTree(path)
    }
    return files
  }

  /** The digests of the files in the directory. */
  stored(): readonly Digest[] {
    return [...this.#stored.keys()]
  }

  indexedLayers(): readonly Digest[] {
    return [...new Set([...(this.running === undefined ? [] : [this.running]), ...this.stored()])]
  }

  has(digest: Digest): boolean {
    return digest === this.running || this.#stored.has(digest)
  }

  pathOf(digest: Digest): string {
    return join(this.#directory, digestHex(digest))
  }

  open(digest: Digest): Promise<PlainFile> {
    const file = digest === this.running ? this.#runningFile : this.#stored.get(digest)
    if (file !== undefined) return Promise.resolve(file)
    return Promise.reject(new SwarmError('NOT_FOUND', `executable ${digest} is not on this node`))
  }

  /** @throws INVALID_ARGUMENT if the content does not match its digest; STORAGE_FULL */
  ensure(
    source: LayerSource & { readonly index: LayerIndex },
    signal?: AbortSignal,
  ): Promise<void> {
    return this.#writes.run(async () => {
      if (this.has(source.diffId)) return
      const path = this.pathOf(source.diffId)
      const temporary = `${path}.new`
      try {
        const digest = await writeExecutable(temporary, this.reserve.meter(source.read()), signal)
        if (digest !== source.diffId) {
          const message = `executable ${source.diffId}: the content does not match the digest`
          throw new SwarmError('INVALID_ARGUMENT', message)
        }
        await rename(temporary, path)
        await syncPath(this.#directory)
        this.#stored.set(digest, new PlainFile(path, digest, source.index))
      } catch (error) {
        await rm(temporary, { force: true })
        throw asStorageError('release', error)
      }
    })
  }

  remove(digest: Digest): Promise<void> {
    return this.#writes.run(async () => {
      this.#stored.delete(digest)
      await rm(this.pathOf(digest), { force: true })
    })
  }
}

/** Writes and syncs a new file, and returns its digest. */
async function writeExecutable(
  path: string,
  content: AsyncIterable<Uint8Array>,
  signal: AbortSignal | undefined,
): Promise<Digest> {
  await using file = await open(path, 'w', 0o755)
  const hash = createHash('sha256')
  for await (const bytes of content) {
    signal?.throwIfAborted()
    await file.writeFile(bytes)
    hash.update(bytes)
  }
  await file.sync()
  return digestFromHex(hash.digest('hex'))
}
