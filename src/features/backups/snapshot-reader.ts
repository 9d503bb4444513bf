/** Lists and restores snapshots. It needs only the repository's settings, and not a swarm. */
import { lstat, mkdtemp, readFile, rename } from 'node:fs/promises'
import { join } from 'node:path'
import { STATE_NAME, type RestoreJson, type SnapshotJson } from './api-types.ts'
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { sizeText } from '../../formats/size-text.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import { listTree } from '../../volumes/scanning/tree-listing.ts'
import type { VolumeStore } from '../../volumes/volume-store.ts'
import { checkFields, type CheckResult } from './check-reports.ts'
import { Repository } from './repository.ts'
import type { NetworkSettings } from './restic-network.ts'
import { STATE_FILE, chooseSnapshot, snapshotRows, type Snapshot } from './snapshots.ts'
import type { ResticSettings } from '../../formats/restic-settings.ts'
import { removeTree } from '../../host/files/tree-removal.ts'
import type { DiskSpace } from '../../host/reclaimer.ts'

/** restic knows nothing of the disk reserve, so the free space is checked while it writes. */
const SPACE_CHECK_MS = 200

/** The location is not quoted, because it is part of a secret and can include credentials. */
const ABSENCE = {
  directory:
    'in the directory that it names; check the path, mount its disk, or use --node for the node ' +
    'that has it',
  sftp: 'at its path on the SFTP server; check the path, or wait for the first backup',
  s3: 'in its bucket on the S3 server; check the bucket and the path, or wait for the first backup',
}

export interface SnapshotRequest {
  readonly settings: ResticSettings
  readonly signal: AbortSignal
}

export interface ReaderComponents {
  readonly clock: Clock
  readonly random: Random
  readonly volumes: VolumeStore
  readonly network: NetworkSettings
  readonly cacheDirectory: string
  readonly diskSpace: DiskSpace
}

export class SnapshotReader {
  readonly #components: ReaderComponents

  constructor(components: ReaderComponents) {
    this.#components = components
  }

  /** `checks` may include those of other repositories. */
  async list(
    request: SnapshotRequest,
    checks: readonly CheckResult[] = [],
  ): Promise<SnapshotJson[]> {
    const { repository, snapshots } = await this.#open(request)
    const id = checks.length > 0 ? await repository.id() : undefined
    const own = checks.filter(({ repositoryId }) => repositoryId === id)
    return snapshots.flatMap((snapshot) => {
      const fields = checkFields(own, snapshot.sequence)
      return snapshotRows([snapshot]).map((row) => ({ ...row, ...fields }))
    })
  }

  /** The volume's previous files are kept under another name. On failure, nothing changes. */
  async restore(
    request: SnapshotRequest,
    name: string,
    reference: string,
    site?: string,
  ): Promise<RestoreJson> {
    const fill = async (directory: string, { ID: id, Volume }: SnapshotJson): Promise<void> => {
      await this.#extract(request, { id, name: Volume, directory })
      // restic has created the volume's directory inside the one that it has to replace.
      const outer = `${directory}~`
      await rename(directory, outer)
      await using cleanUp = new AsyncDisposableStack()
      cleanUp.defer(() => removeTree(outer))
      await rename(join(outer, Volume), directory)
      // Any node with the password can write to the repository.
      if ((await lstat(directory)).isDirectory() && (await listTree(directory)).skippedFiles === 0)
        return
      const problem = 'has device files or no directory, so Skein did not make it'
      throw new SwarmError('FAILED_PRECONDITION', `the snapshot of volume ${name} ${problem}`)
    }
    const { volumes, diskSpace } = this.#components
    const { repository, snapshots } = await this.#open(request)
    const chosen = chooseSnapshot(snapshots, name, reference, site)
    const { Size: size } = chosen.Snapshot
    const available = await diskSpace.reclaim(size, request)
    if (!repository.restoresHoles && size > available)
      throw noSpaceError(`the snapshot needs ${sizeText(size)}`)
    const options = { keepsOld: true }
    const KeptAs = await volumes.replace(
      name,
      (directory) => fill(directory, chosen.Snapshot),
      options,
    )
    return { ...chosen, KeptAs }
  }

  async readState(request: SnapshotRequest, reference: string): Promise<RestoreJson> {
    const chosen = chooseSnapshot((await this.#open(request)).snapshots, STATE_NAME, reference)
    const directory = await mkdtemp(join(this.#components.cacheDirectory, 'state-'))
    try {
      await this.#extract(request, { id: chosen.Snapshot.ID, name: STATE_FILE, directory })
      const path = join(directory, STATE_FILE)
      if ((await lstat(path)).isFile()) return { ...chosen, Data: await readFile(path, 'base64') }
      throw new SwarmError('FAILED_PRECONDITION', `the snapshot has no file ${STATE_FILE}`)
    } finally {
      await removeTree(directory)
    }
  }

  async #open(
    request: SnapshotRequest,
  ): Promise<{ readonly repository: Repository; readonly snapshots: readonly Snapshot[] }> {
    const repository = await Repository.open({ ...this.#components, ...request })
    const snapshots = await repository.snapshots()
    if (snapshots !== undefined) return { repository, snapshots }
    const { subject, location } = request.settings
    throw new SwarmError(
      'NOT_FOUND',
      `${subject}: there is no repository ${ABSENCE[location.type]}`,
    )
  }

  async #extract(
    request: SnapshotRequest,
    { id, name, directory }: Readonly<Record<'id' | 'name' | 'directory', string>>,
  ): Promise<void> {
    const stop = new AbortController()
    const signal = AbortSignal.any([stop.signal, request.signal])
    const repository = await Repository.open({ ...this.#components, ...request, signal })
    const watch = async (): Promise<never> => {
      while ((await bytesAboveReserve(directory)) >= 0)
        await delay(this.#components.clock, SPACE_CHECK_MS, signal)
      throw noSpaceError('the restore was stopped')
    }
    const work = [repository.extract(id, name, directory), watch()]
    try {
      await Promise.race(work)
    } finally {
      stop.abort()
      await Promise.allSettled(work)
    }
  }
}

function noSpaceError(detail: string): SwarmError {
  return new SwarmError('STORAGE_FULL', `not enough disk space: ${detail}`)
}
