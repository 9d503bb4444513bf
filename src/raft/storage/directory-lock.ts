/**
 * Gives one store in one process exclusive use of a directory. The lock must be released when the
 * process exits, however it exits, and two holders must never overlap. Node.js has no file locks.
 * An abstract socket is Linux-only and does not reach across network namespaces, and a PID file is
 * racy and outlives a crash. We therefore use LevelDB's lock: an empty database whose `LOCK` file
 * is held with fcntl(2) (LockFileEx on Windows). This lock works wherever `LevelLogStore` does, and
 * writes nothing once it is acquired.
 *
 * Within a process, `claimDirectory` rejects a second store before it reaches LevelDB. LevelDB
 * would reject the store too, but in doing so it closes the lock file it has just opened. Closing
 * any descriptor of a file drops all of the process's fcntl(2) locks on that file, which would let
 * another process take the lock.
 *
 * Limits: acquiring the lock writes a few hundred bytes, so it fails with STORAGE_FULL on a
 * completely full disk. On a network file system it is only as reliable as that file system's
 * locks. Source: LevelDB `util/env_posix.cc`, `PosixLockTable` and `LockOrUnlock`.
 */
import { realpathSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { Level } from 'level'
import { RaftError } from '../base/errors.ts'
import { asStorageError } from '../base/storage-error.ts'

/** The smallest write buffer that LevelDB accepts. The database stays empty. */
const WRITE_BUFFER_BYTES = 64 * 1024

/** Directories in use by this process's stores. Module-level because the lock is per process. */
const claimedPaths = new Set<string>()

/**
 * Claims the existing directory `location` for one store in this process. Returns a function that
 * releases the claim.
 * @throws FAILED_PRECONDITION if another store has claimed it
 */
export function claimDirectory(location: string, subject: string): () => void {
  const path = realpathSync(location)
  if (claimedPaths.has(path)) {
    throw new RaftError('FAILED_PRECONDITION', `${subject} is in use by another store`)
  }
  claimedPaths.add(path)
  return () => claimedPaths.delete(path)
}

/** An exclusive lock on a directory. */
export class DirectoryLock {
  readonly #database: Level
  readonly #unclaim: () => void

  /**
   * Locks `location`, a directory used only for the lock. It is created if it is missing.
   * @throws FAILED_PRECONDITION if another process or store holds the lock
   */
  static async acquire(location: string, subject: string): Promise<DirectoryLock> {
    await mkdir(location, { recursive: true })
    const unclaim = claimDirectory(location, subject)
    const options = { writeBufferSize: WRITE_BUFFER_BYTES, cacheSize: 0 }
    const database = new Level(location, options)
    try {
      await database.open()
    } catch (error) {
      unclaim()
      throw asStorageError(subject, error)
    }
    return new DirectoryLock(database, unclaim)
  }

  private constructor(database: Level, unclaim: () => void) {
    this.#database = database
    this.#unclaim = unclaim
  }

  async release(): Promise<void> {
    try {
      await this.#database.close()
    } finally {
      this.#unclaim()
    }
  }
}
