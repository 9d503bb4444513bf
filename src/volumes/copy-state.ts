/**
 * What a node remembers about copies of volumes (docs/internals/volumes.md#copies):
 *
 * ```
 *   volumes/.copies/NAME/identity    see `identity-file.ts`
 *   volumes/.copies/NAME/kept        the name under which a restore is keeping the old files
 *   volumes/.copies/NAME/marker      the volume is an unchanged copy
 *   volumes/.copies/NAME/unused      a takeover kept the volume, and nothing has mounted it since
 *   volumes/.copies/NAME/scan        the chunks of its files, so that they need not be read again
 *   volumes/.copies/NAME/scan-summary  checksums of all its files, and the digest of its manifest
 *   volumes/.copies/NAME/incoming/   a copy that is being received
 *   volumes/.copies/.journals/NAME   a copy that is being installed
 * ```
 *
 * Invariant: before anything writes to a volume, its installation is finished and its marker is
 * durably removed.
 */
import { existsSync } from 'node:fs'
import { glob, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { writeFileDurably } from '../base/durable-file.ts'
import { readJsonFile } from '../base/json-file.ts'
import { Lazy } from '../base/lazy.ts'
import type { Logger } from '../base/log.ts'
import { removeDurably } from '../host/files/durable-directory.ts'
import { saveJsonDurably } from '../host/files/durable-json.ts'
import type { Volume, VolumeCopy } from '../store/specs/local-volume.ts'
import { saveIdentities, type IdentityEntry } from './identity-file.ts'
import { Semaphore } from '../base/semaphore.ts'
import { treeSize } from '../host/files/tree-size.ts'
import { discardTree, type CleanUps } from '../host/clean-ups.ts'

export interface CopyMarker extends VolumeCopy {
  /** A digest of the files' metadata. It reveals changes that were made directly on the host. */
  readonly fingerprint: string
}

/** Everything but the files of a volume that is set aside. */
export interface KeptVolume extends Pick<Volume, 'name' | 'labels'> {
  readonly identities?: readonly IdentityEntry[]
  readonly marker?: CopyMarker | undefined
  readonly isFromTakeover?: boolean
}

/** Creates or replaces the record of a volume whose directory exists. */
type SaveRecord = (name: string, labels: Volume['labels']) => Promise<unknown>

export class CopyState {
  /** The volumes directory. */
  readonly root: string
  readonly saveRecord: SaveRecord
  readonly cleanUps: CleanUps | undefined
  /** Installations that have been committed and not finished, by volume. */
  readonly #installations = new Map<string, Lazy<void>>()
  /** Counts the possible changes to each volume that {@link watch} was called for. */
  readonly #changeCounts = new Map<string, number>()
  readonly #incomingLocks = new Map<string, Semaphore>()

  constructor(root: string, saveRecord: SaveRecord, cleanUps?: CleanUps) {
    this.cleanUps = cleanUps
    this.root = root
    this.saveRecord = saveRecord
  }

  get journals(): string {
    return join(this.root, '.copies', '.journals')
  }

  path(
    name: string,
    file: 'identity' | 'kept' | 'marker' | 'unused' | 'scan' | 'incoming',
  ): string {
    return join(this.root, '.copies', name, file)
  }

  /** Finishes the installations that a crash interrupted. */
  async recover(log: Logger): Promise<void> {
    for (const file of existsSync(this.journals) ? await readdir(this.journals) : []) {
      const { replayJournal } = await import('./scanning/install-journal.ts')
      await replayJournal(this, join(this.journals, file)).catch((error: unknown) => {
        log.error({ volume: file, err: error }, 'could not finish installing a copy')
      })
    }
  }

  /** Lists the volumes about which anything is stored. */
  async names(): Promise<readonly string[]> {
    const directory = join(this.root, '.copies')
    const names = existsSync(directory) ? await readdir(directory) : []
    return names.filter((name) => !name.startsWith('.'))
  }

  /** Lists the volumes for which data has been received and not installed. */
  async incomingVolumes(): Promise<readonly string[]> {
    return (await this.names()).filter((name) => existsSync(this.path(name, 'incoming')))
  }

  /** Lists the temporary files of scans, which a crash leaves behind. */
  async unfinishedScans(): Promise<readonly string[]> {
    const paths: string[] = []
    for await (const path of glob('.copies/*/scan*.*', { cwd: this.root }))
      paths.push(join(this.root, path))
    return paths
  }

  /** Returns the lock that a copy holds while it receives the volume. */
  incomingLock(name: string): Semaphore {
    const lock = this.#incomingLocks.get(name) ?? new Semaphore(1)
    this.#incomingLocks.set(name, lock)
    return lock
  }

  /** Deletes received data, unless a copy is using it. Returns the bytes that were freed. */
  async discardIncoming(name: string): Promise<number> {
    const [lock, path] = [this.incomingLock(name), this.path(name, 'incoming')]
    if (!lock.hasFreeSlot || this.#installations.has(name) || !existsSync(path)) return 0
    using held = new DisposableStack()
    held.use(await lock.take())
    const sizeBytes = await treeSize(path)
    await discardTree(this, path)
    return sizeBytes
  }

  /** Runs `finish`. If it fails, it runs again before each use of the volumes until it succeeds. */
  install(names: readonly string[], finish: () => Promise<void>): Promise<void> {
    const installation = new Lazy(async () => {
      await finish()
      for (const name of names) this.#installations.delete(name)
    })
    for (const name of names) {
      this.#installations.set(name, installation)
      this.#countChange(name)
    }
    return installation.get()
  }

  /** Call before reading a volume's files. */
  async beforeRead(name: string): Promise<void> {
    await this.#installations.get(name)?.get()
  }

  /** Call in the volume's queue, before anything can change its files. */
  async beforeWrite(name: string): Promise<void> {
    await this.beforeRemove(name)
    if (this.isUnused(name)) await removeDurably(this.path(name, 'unused'))
  }

  /** Whether a takeover has kept the volume, and nothing has mounted or replaced it since. */
  isUnused(name: string): boolean {
    return existsSync(this.path(name, 'unused'))
  }

  /** Like {@link beforeWrite}, but an interrupted removal does not count as a use. */
  async beforeRemove(name: string): Promise<void> {
    await this.beforeRead(name)
    this.#countChange(name)
    if (existsSync(this.path(name, 'marker'))) await removeDurably(this.path(name, 'marker'))
  }

  /** Returns a function that tells whether the volume has been used or replaced since this call. */
  watch(name: string): () => boolean {
    const count = this.#changeCounts.get(name) ?? 0
    this.#changeCounts.set(name, count)
    return () => this.#changeCounts.get(name) !== count
  }

  async marker(name: string): Promise<CopyMarker | undefined> {
    // The cast is safe because only this module writes the file.
    return (await readJsonFile(this.path(name, 'marker'))) as CopyMarker | undefined
  }

  async mark(name: string, marker: CopyMarker): Promise<void> {
    await saveJsonDurably(this.path(name, 'marker'), marker)
  }

  /** Removes the marker if the files, which have this fingerprint, were edited on the host. */
  async checkMarker(name: string, fingerprint: string): Promise<void> {
    const marker = await this.marker(name)
    if (marker !== undefined && marker.fingerprint !== fingerprint) await this.beforeWrite(name)
  }

  /** Call before a volume's files are renamed to `kept.name`. */
  async saveKept({ name, identities = [], marker, isFromTakeover }: KeptVolume): Promise<void> {
    if (marker !== undefined) await this.mark(name, marker)
    await saveIdentities(this.path(name, 'identity'), identities)
    // When a journal is replayed, the volume may have been in use under its new name.
    if (isFromTakeover === true && !existsSync(join(this.root, name)))
      await writeFileDurably(this.path(name, 'unused'), Buffer.alloc(0))
  }

  /** Deletes everything that is stored about a volume. */
  forget(name: string): Promise<void> {
    return discardTree(this, join(this.root, '.copies', name))
  }

  #countChange(name: string): void {
    const count = this.#changeCounts.get(name)
    if (count !== undefined) this.#changeCounts.set(name, count + 1)
  }
}
