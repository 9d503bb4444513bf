/**
 * Unpacks a tar archive in a directory of a container, for `cp`. Names in the archive, and links
 * that are there already, lead nowhere but below the container's root (`base/rooted-files.ts`).
 */
import type { Stats } from 'node:fs'
import { constants } from 'node:fs'
import { lchown, link, lutimes, mkdir, open, symlink } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { hasErrno } from '../../agent/json-file.ts'
import { resolveUser } from '../../agent/oci/user.ts'
import { SwarmError } from '../../base/errors.ts'
import { changeMode, findInRoot, readTextInRoot, removeTree } from '../../base/rooted-files.ts'
import type { RootedPlace } from '../../base/rooted-files.ts'
import type { TarEntry } from '../../image/tar-header.ts'
import { TarReader } from '../../image/tar-reader.ts'
import type { SpecialFile } from '../../image/unpack/system-calls.ts'

const ENTRIES_MAX = 1_000_000
const DIRECTORY_MODE = 0o755

/** How to unpack. */
export interface UnpackOptions {
  readonly tar: AsyncIterable<Uint8Array>
  /** A file takes no directory's place, nor the other way round. */
  readonly keepsKinds: boolean
  /** Whose all of it becomes, as `USER:GROUP`; absent: as the archive says. */
  readonly owner?: string | undefined
}

type Owner = Pick<TarEntry, 'uid' | 'gid'>

/** A reader with the limits of `cp`. */
export function copyReader(): TarReader {
  return new TarReader({ maxEntries: ENTRIES_MAX })
}

/** @throws NOT_FOUND no such directory; INVALID_ARGUMENT */
export async function unpackInRoot(
  root: string,
  path: string,
  { tar, keepsKinds, owner }: UnpackOptions,
): Promise<void> {
  await using target = await findInRoot(root, path, { followsLast: true })
  if (target.stats === undefined) {
    throw new SwarmError('NOT_FOUND', `Could not find the file ${path} in the container`)
  }
  if (!target.stats.isDirectory()) {
    throw new SwarmError('INVALID_ARGUMENT', 'extraction point is not a directory')
  }
  const ownership = owner === undefined ? undefined : await ownerOf(root, owner)
  const unpacking = new Unpacking({ root, directory: target.seenAs, keepsKinds, ownership })
  const reader = copyReader()
  try {
    for await (const chunk of tar) {
      for (const event of reader.push(chunk)) {
        if (event.type === 'entry') await unpacking.begin(event.entry)
        else if (event.type === 'data') await unpacking.write(event.bytes)
        else if (event.type === 'hole') await unpacking.skip(event.sizeBytes)
        else await unpacking.end()
      }
    }
    reader.finish()
    await unpacking.finish()
  } catch (error) {
    if (!hasErrno(error, 'EROFS')) throw error
    const message = `cannot copy to ${path}: it is mounted read-only in the container`
    throw new SwarmError('FAILED_PRECONDITION', message, { cause: error })
  } finally {
    await unpacking.close()
  }
}

async function ownerOf(root: string, user: string): Promise<Owner> {
  const [passwd, group] = await Promise.all([
    readTextInRoot(root, '/etc/passwd'),
    readTextInRoot(root, '/etc/group'),
  ])
  return resolveUser({ user, groups: [], passwd, group })
}

interface UnpackPlace {
  readonly root: string
  /** As seen from the root. */
  readonly directory: string
  readonly keepsKinds: boolean
  readonly ownership: Owner | undefined
}

class Unpacking {
  readonly #place: UnpackPlace
  /** Of the file that is being written, and where its next byte goes. */
  #file: FileHandle | undefined
  #offset = 0
  #entry: TarEntry | undefined
  /** Their times change with each file in them: set last. */
  readonly #directories: TarEntry[] = []

  constructor(place: UnpackPlace) {
    this.#place = place
  }

  async begin(entry: TarEntry): Promise<void> {
    this.#entry = entry
    await using place = await this.#find(entry.path)
    const before = place.stats
    const isDirectory = entry.type === 'directory'
    if (before !== undefined) await this.#makeRoom(place, before, isDirectory)
    if (isDirectory) {
      if (before?.isDirectory() !== true) await mkdir(place.path)
      this.#directories.push(entry)
      await this.#describe(place, entry)
      return
    }
    if (entry.type === 'file') {
      const flags = constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL | constants.O_NOFOLLOW
      this.#file = await open(place.path, flags, 0o600)
      this.#offset = 0
    } else if (entry.type === 'symlink') {
      await symlink(textOf(entry.linkPath), place.path)
      await this.#describe(place, entry)
    } else if (entry.type === 'hardlink') {
      await using other = await this.#find(entry.linkPath)
      await link(other.path, place.path)
    } else {
      // Loaded when it is needed, which is seldom.
      const { makeNode } = await import('../../image/unpack/system-calls.ts')
      makeNode(Buffer.from(place.path), entry.mode, specialFile(entry))
      await this.#describe(place, entry)
    }
  }

  async write(bytes: Uint8Array): Promise<void> {
    for (let done = 0; done < bytes.length;) {
      const written = await this.#file?.write(bytes, done, bytes.length - done, this.#offset)
      const count = written?.bytesWritten ?? bytes.length - done
      done += count
      this.#offset += count
    }
  }

  async skip(sizeBytes: number): Promise<void> {
    this.#offset += sizeBytes
    await this.#file?.truncate(this.#offset)
  }

  async end(): Promise<void> {
    const [file, entry] = [this.#file, this.#entry]
    this.#file = undefined
    if (file === undefined || entry === undefined) return
    const { uid, gid } = this.#place.ownership ?? entry
    await using closing = file
    await closing.chown(uid, gid)
    await closing.chmod(entry.mode)
    await closing.utimes(entry.modifiedSeconds, entry.modifiedSeconds)
  }

  async finish(): Promise<void> {
    for (const entry of this.#directories.toReversed()) {
      await using place = await this.#find(entry.path)
      await lutimes(place.path, entry.modifiedSeconds, entry.modifiedSeconds)
    }
  }

  async close(): Promise<void> {
    await this.#file?.close()
    this.#file = undefined
  }

  /** With the directories above it, which archives may leave out. */
  async #find(name: string): Promise<RootedPlace> {
    const { root, directory } = this.#place
    // `..` leads no higher than the directory that is unpacked in.
    const path = join(directory, join('/', textOf(name)))
    const parent = dirname(path)
    if (parent.length > directory.length) {
      await using above = await findInRoot(root, parent, { followsLast: true }).catch(
        () => undefined,
      )
      if (above?.stats === undefined) await this.#makeDirectories(parent)
    }
    return findInRoot(root, path, { followsLast: false })
  }

  async #makeDirectories(path: string): Promise<void> {
    const { root, directory } = this.#place
    const names = path.slice(directory.length).split('/')
    for (const index of names.keys()) {
      const above = join(directory, ...names.slice(0, index + 1))
      await using place = await findInRoot(root, above, { followsLast: true })
      if (place.stats === undefined) await mkdir(place.path, { mode: DIRECTORY_MODE })
    }
  }

  async #makeRoom(place: RootedPlace, before: Stats, isDirectory: boolean): Promise<void> {
    const isSameKind = before.isDirectory() === isDirectory
    if (isDirectory && isSameKind) return
    if (!isSameKind && this.#place.keepsKinds) {
      const [what, other] = isDirectory
        ? ['non-directory', 'directory']
        : ['directory', 'non-directory']
      const message = `cannot overwrite ${what} "${place.seenAs}" with ${other}`
      throw new SwarmError('INVALID_ARGUMENT', message)
    }
    await removeTree(place.path)
  }

  /** Owner, rights and time of what is no file. */
  async #describe({ path }: RootedPlace, entry: TarEntry): Promise<void> {
    const { uid, gid } = this.#place.ownership ?? entry
    await lchown(path, uid, gid)
    await changeMode(path, entry.mode)
    await lutimes(path, entry.modifiedSeconds, entry.modifiedSeconds)
  }
}

function specialFile({ type, major, minor }: TarEntry): SpecialFile {
  const isDevice = type === 'characterDevice' || type === 'blockDevice'
  return isDevice ? { type, major, minor } : { type: 'fifo' }
}

/** Archives have names as bytes. */
function textOf(bytes: string): string {
  return Buffer.from(bytes, 'latin1').toString('utf8')
}
