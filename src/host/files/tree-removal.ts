/**
 * The only way to remove a tree. A container may have written it, so it can have any depth, any
 * bytes in its names, and links to anywhere. Node's `rm` fails on paths of more than 4,096 bytes,
 * deletes the files of mounted file systems, and queues a call for all files together, so that the
 * Raft log waits behind them in the thread pool.
 *
 * A directory is only entered after rmdir(2) has reported that it is not empty. For a mount point
 * that call fails with EBUSY instead, even for a bind mount, and without asking a file server.
 */
import { randomUUID } from 'node:crypto'
import { rename } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { hasErrno, ignoreErrno } from '../../base/errors.ts'
import { clientCalls } from './file-calls.ts'
import { Directory, fromByteString } from './rooted-files.ts'

/** Each level holds two descriptors, so deeper directories are first moved to the top. */
const DEPTH_MAX = 16

/**
 * Removes a file or a directory, if it exists. An entry that cannot be removed does not keep the
 * others. @throws the system error of the first such entry
 */
export async function removeTree(path: string | Buffer): Promise<void> {
  const bytes = Buffer.from(path).toString('latin1')
  const parentPath = Buffer.from(dirname(bytes), 'latin1')
  const opening = Directory.openRoot(parentPath, clientCalls())
  await using parent = await opening.catch(ignoreErrno('ENOENT'))
  if (parent !== undefined) await removeEntry(parent, basename(bytes), parentPath.toString())
}

/** Like {@link removeTree}, in an open directory. `rootPath` is only for error messages. */
export function removeEntry(parent: Directory, name: string, rootPath = '/'): Promise<void> {
  return new Removal(rootPath).run(parent, name)
}

class Removal {
  readonly #rootPath: string
  /** The names of the deep directories that were moved to the top and are yet to be removed. */
  readonly #moved: string[] = []
  #failure: Error | undefined

  constructor(rootPath: string) {
    this.#rootPath = rootPath
  }

  async run(parent: Directory, name: string): Promise<void> {
    await this.#remove([parent], [name])
    if (this.#failure !== undefined) throw this.#failure
  }

  /** Removes entries of the last directory in `chain`, which starts with the tree's parent. */
  async #remove(chain: readonly Directory[], names: readonly string[]): Promise<void> {
    const directory = chain.at(-1)
    if (directory === undefined) return
    const attempts = names.map((name) =>
      hasContents(directory, name).catch(this.#recordFailure(directory, name)),
    )
    const areFull = await Promise.all(attempts)
    for (const name of names.filter((_, index) => areFull[index] === true)) {
      await this.#removeFull(chain, directory, name).catch(this.#recordFailure(directory, name))
    }
  }

  async #removeFull(chain: readonly Directory[], parent: Directory, name: string): Promise<void> {
    const top = chain[1]
    if (top !== undefined && chain.length > DEPTH_MAX) {
      const movedName = randomUUID()
      await rename(parent.at(name), top.at(movedName))
      this.#moved.push(movedName)
      return
    }
    await using directory = await parent.open(name)
    if (directory !== undefined) {
      const inner = [...chain, directory]
      for await (const names of directory.nameBatches()) await this.#remove(inner, names)
      if (top === undefined) {
        while (this.#moved.length > 0) await this.#remove(inner, this.#moved.splice(-1))
      }
    }
    await parent.calls.rmdir(parent.at(name))
  }

  #recordFailure(directory: Directory, name: string): (error: unknown) => undefined {
    return (error) => {
      if (!(error instanceof Error)) throw error
      if (hasErrno(error, 'ENOENT') || this.#failure !== undefined) return
      // The system call only knew the entry by a descriptor's number.
      const path = join(this.#rootPath, fromByteString(directory.pathOf(name)))
      error.message = `cannot remove ${path}: ${error.message.split(',')[0]}`
      this.#failure = error
    }
  }
}

/** Removes a file or an empty directory. Returns true for a directory that has entries. */
async function hasContents(directory: Directory, name: string): Promise<boolean> {
  try {
    await directory.calls.unlink(directory.at(name))
    return false
  } catch (error) {
    // macOS reports a directory with EPERM.
    if (!hasErrno(error, 'EISDIR', 'EPERM')) throw error
  }
  try {
    await directory.calls.rmdir(directory.at(name))
    return false
  } catch (error) {
    if (!hasErrno(error, 'ENOTEMPTY', 'EEXIST')) throw error
    return true
  }
}
