/**
 * Makes one backup: opens the repository, stages the data, uploads it and applies the retention.
 * The repository comes first, so that no task is paused for a backup that cannot be stored.
 */
import { realpath, mkdir, stat, writeFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import type { PairState } from '../../agent/standby/interfaces.ts'
import { admitDirectory, stateKey } from '../../api/backups/backup-checks.ts'
import { STATE_NAME } from './api-types.ts'
import { flooredTimeMs } from '../../base/clock.ts'
import {
  SwarmError,
  errorText,
  preconditionError,
  hasErrno,
  isSwarmError,
} from '../../base/errors.ts'
import type { Lazy } from '../../base/lazy.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { decryptSecretContent } from '../../cluster/keys/task-secrets.ts'
import { saveDefinitions } from '../../control/commands/backup.ts'
import { siteOfSlot } from '../../control/model/site-slots.ts'
import { parseCron } from '../../formats/cron.ts'
import { parseResticSettings, type ResticSettings } from '../../formats/restic-settings.ts'
import { isAtOrBelow, readMountTable, findMount, type MountEntry } from '../../host/mount-table.ts'
import { encryptBackup } from '../../identity/backup-encryption.ts'
import { backupLabelsOf, findBackupSecret } from '../../store/backup-secrets.ts'
import { BACKUP_KEY_LABEL, BACKUP_LABEL, snapshotsToKeep } from '../../store/specs/backup-labels.ts'
import type { Volume } from '../../store/specs/local-volume.ts'
import { SWARM_STATE, type Backup } from '../../store/tables/backups.ts'
import type { Secret } from '../../store/tables/secrets.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { SaveOptions } from '../../volumes/volume-store.ts'
import type { RunResult } from './backup-schedule.ts'
import { primaryBackupOf, standingOf } from './duty.ts'
import { findLiveVolume } from './live-volume.ts'
import type { LockRecords } from './lock-records.ts'
import { Repository } from './repository.ts'
import type { NetworkSettings } from './restic-network.ts'
import { STATE_FILE, expiredSnapshots, tagsOf, withLostBranches } from './snapshots.ts'
import type { SavedVolume, Snapshot, SnapshotContent } from './snapshots.ts'
import { stageVolumes, watchSpace, type StagedCopy, type StagingComponents } from './staging.ts'
import { discardTree, type CleanUpComponents } from '../../host/clean-ups.ts'

const IN_MEMORY = /^(?:tmpfs|devtmpfs|ramfs|autofs)$/
const SHARED = /^(?:nfs4?|cifs|smb3|ceph|lustre|9p|virtiofs|fuse\..*)$/

/** Freeing space reads the whole repository's index and locks it, so it is done only this often. */
const PRUNE_INTERVAL_MS = 24 * 3_600_000
/** Other nodes may hold the lock now and then. A larger backlog of old snapshots is a problem. */
const EXPIRED_SNAPSHOTS_MAX = 10

export interface RunComponents extends StagingComponents, CleanUpComponents {
  /** This node's tasks, with states that may not have reached the store. */
  readonly localTasks: () => readonly Task[]
  readonly pairs: () => readonly PairState[]
  readonly random: Random
  readonly log: Logger
  readonly network: NetworkSettings
  readonly lockRecords: Lazy<LockRecords>
  /** The IDs of the secrets whose repositories have lost files, and need a check. */
  readonly losses: Set<string>
  readonly paths: Readonly<
    Record<'dataDirectory' | 'staging' | 'cacheDirectory' | 'checkCache', string>
  >
}

interface OpenRepository {
  readonly repository: Repository
  readonly settings: ResticSettings
  readonly storage: ReturnType<typeof storageAt>
}

export class BackupRunner {
  readonly #components: RunComponents
  readonly #member: SwarmMember
  /** Secret ID → the monotonic time at which this node last pruned the repository. */
  readonly #prunedMs = new Map<string, number>()
  /**
   * Secret ID → a snapshot that may be incomplete, while a lock prevents the repair. Nothing is
   * uploaded until then, because more such snapshots would displace the good ones.
   */
  readonly #blocked = new Map<string, string>()
  /** The secrets whose `losses` are announced after the next backup, which may make up for them. */
  readonly #lost = new Set<string>()

  constructor(components: RunComponents, member: SwarmMember) {
    this.#components = components
    this.#member = member
  }

  async run(backup: Backup, signal: AbortSignal): Promise<RunResult> {
    const { paths, clock, log, pairs } = this.#components
    const lowSpace = new AbortController()
    const opened = await this.open(backup, AbortSignal.any([signal, lowSpace.signal]))
    const { repository, settings } = opened
    const earlier = await this.#prepare(opened, backup)
    const { hostname, service, replica, site } = this.#ownerOf(backup)
    const takenMs = Math.max(0, flooredTimeMs(clock))
    await using cleanUp = new AsyncDisposableStack()
    cleanUp.defer(() => discardTree(this.#components, paths.staging))
    await mkdir(paths.staging, { recursive: true, mode: 0o700 })
    const isState = backup.serviceId === SWARM_STATE
    const staged = isState ? await this.#stageState(settings) : await this.#stage(backup, signal)
    const uploaded = new AbortController()
    cleanUp.defer(() => uploaded.abort())
    watchSpace(clock, staged, uploaded.signal).catch((error: unknown) => {
      if (!uploaded.signal.aborted) lowSpace.abort(error)
    })
    const { directory, pausedMs } = staged
    const standing = standingOf(pairs(), backup)
    const volumes = staged.volumes.map((volume) => withLostBranches(volume, earlier, standing))
    const content = { service, replica, site, volumes }
    const tags = tagsOf(content, (earlier.at(-1)?.sequence ?? 0) + 1)
    const names = isState ? [STATE_FILE] : backup.volumes
    const snapshotId = await repository.upload({ directory, names, tags, hostname })
    await cleanUp.disposeAsync()
    await this.#requireComplete(repository, backup, snapshotId)
    log.info({ service, volumes: names, snapshot: snapshotId, pausedMs }, 'made a scheduled backup')
    try {
      await this.#applyRetention(repository, backup, { earlier, content })
      return { snapshotId, takenMs }
    } catch (error) {
      return { snapshotId, takenMs, error: `cannot remove old snapshots: ${errorText(error)}` }
    }
  }

  /**
   * Saves volumes that nothing is using, without staging them, and returns the snapshot's ID.
   * A volume has as many such snapshots as ordinary ones at most.
   */
  async saveKept(kept: readonly Volume[], { backup, signal }: SaveOptions): Promise<string> {
    const { volumes: local, log } = this.#components
    const directory = local.copies.root
    const { repository, settings } = await this.open(backup, signal)
    const earlier = await repository.snapshots()
    if (earlier === undefined) throw preconditionError('the repository does not exist')
    const { location } = settings
    const device = location.type === 'directory' && (await stat(location.path)).dev
    if (device === (await stat(directory)).dev)
      throw preconditionError('the repository is on the disk that is full')
    const volumes: SavedVolume[] = []
    for (const volume of kept) {
      const sizeBytes = await local.sizeOf(volume, signal)
      volumes.push({ name: volume.name, id: volume.version?.volumeId ?? 'unknown', sizeBytes })
    }
    const { hostname, ...owner } = this.#ownerOf(backup)
    const content = { ...owner, volumes, isKept: true }
    const tags = tagsOf(content, (earlier.at(-1)?.sequence ?? 0) + 1)
    const names = kept.map(({ name }) => name)
    const id = await repository.upload({ directory, names, tags, hostname })
    await this.#requireComplete(repository, backup, id)
    const keep = snapshotsToKeep(backupLabelsOf(this.#member.store, backup.serviceId))
    const expired = expiredSnapshots(earlier, content, keep).map((snapshot) => snapshot.id)
    // The next prune of an ordinary backup frees their space.
    if (expired.length > 0) {
      await repository.maybeForget(expired, { prunes: false }).catch((error: unknown) => {
        log.warn({ err: error }, 'could not remove old snapshots of kept volumes')
      })
    }
    return id
  }

  #ownerOf({ serviceId, slot }: Backup): Omit<SnapshotContent, 'volumes'> & { hostname: string } {
    const { store, nodeId } = this.#member
    const hostname = store.get('nodes', nodeId)?.description.hostname ?? nodeId
    const owner = store.get('services', serviceId)
    const [service, site] = [owner?.spec.Name ?? '', owner && siteOfSlot(store, owner, slot)]
    return { hostname, service, site, replica: slot > 0 ? String(slot) : hostname }
  }

  /** Opens the backup's repository, if the policy allows its location. */
  async open(backup: Backup, signal: AbortSignal): Promise<OpenRepository> {
    const { paths, lockRecords } = this.#components
    const settings = this.settings(backup)
    const storage = await this.#checkLocation(backup, settings)
    const access = { settings, signal, locks: await lockRecords.get() }
    const repository = await Repository.open({ ...this.#components, ...paths, ...access })
    return { repository, settings, storage }
  }

  /** Gets the repository ready for an upload, and returns its snapshots. */
  async #prepare(opened: OpenRepository, backup: Backup): Promise<Snapshot[]> {
    const { repository, settings, storage } = opened
    // An earlier release may have accepted the secret without a warning.
    for (const warning of settings.warnings)
      this.#components.log.warn({ warning }, 'a backup setting is ambiguous')
    const blocked = this.#blocked.get(backup.secretId)
    if (blocked !== undefined) await this.#confirm(repository, backup, blocked)
    const all = (await repository.snapshots()) ?? (await this.#create(repository, backup, storage))
    return all.filter(({ isKept }) => isKept !== true)
  }

  async #requireComplete(repository: Repository, backup: Backup, id: string): Promise<void> {
    if (!(await this.#confirm(repository, backup, id))) {
      const cause = 'another restic may have removed its lock and pruned the repository'
      throw new SwarmError('RUNTIME_FAILED', `data of the new snapshot was missing; ${cause}`)
    }
    if (this.#lost.delete(backup.secretId)) this.#components.losses.add(backup.secretId)
  }

  /** Returns false after removing the snapshot. @throws FAILED_PRECONDITION if it is locked */
  async #confirm(repository: Repository, { secretId }: Backup, id: string): Promise<boolean> {
    this.#blocked.delete(secretId)
    try {
      if (await repository.isComplete(id, () => this.#lost.add(secretId))) return true
      this.#lost.add(secretId)
      if (await repository.maybeForget([id], { prunes: false })) return false
      throw preconditionError(`snapshot ${id} is incomplete, and the repository is locked`)
    } catch (error) {
      if (isSwarmError(error, 'FAILED_PRECONDITION')) this.#blocked.set(secretId, id)
      throw error
    }
  }

  settings(backup: Backup): ResticSettings {
    const parsed = parseCron({ expression: backup.schedule, timezone: 'UTC' })
    if (typeof parsed === 'string')
      throw preconditionError(`label ${BACKUP_LABEL} is invalid: ${parsed}`)
    const secret = this.#member.store.get('secrets', backup.secretId)
    if (secret === undefined) throw preconditionError("the repository's secret does not exist")
    const content = grantedContent(this.#member, secret)
    if (content !== undefined) return parseResticSettings(content, `secret ${secret.spec.Name}`)
    throw new SwarmError('ABORTED', `this node has no key for secret ${secret.spec.Name} yet`)
  }

  /** @throws PERMISSION_DENIED, FAILED_PRECONDITION */
  async #checkLocation(
    { serviceId }: Backup,
    { location }: ResticSettings,
  ): Promise<ReturnType<typeof storageAt>> {
    if (location.type !== 'directory') return 'share'
    const { store } = this.#member
    const path = await resolveDirectory(location.path)
    const dataDirectory = await realpath(this.#components.paths.dataDirectory)
    const service = store.get('services', serviceId)
    if (service !== undefined) admitDirectory(store, service.spec, path)
    if (isAtOrBelow(path, dataDirectory))
      throw preconditionError("the repository must not be in the node's data directory")
    return storageAt(await readMountTable(), { path, dataDirectory })
  }

  /**
   * Two nodes that created one repository at the same time would damage it. A shared one is
   * therefore left to the oldest of its backups whose node is up.
   */
  async #create(
    repository: Repository,
    backup: Backup,
    storage: ReturnType<typeof storageAt>,
  ): Promise<Snapshot[]> {
    const { store, nodeId } = this.#member
    if (storage === 'system') {
      throw preconditionError(
        "the repository's directory has no repository, and is not on a disk of its own; " +
          'mount the disk, or create the repository with `restic init`',
      )
    }
    const replacedId = primaryBackupOf(store, backup)?.id
    const creator = store
      .list('backups')
      .filter(({ id, isStandby }) => (isStandby === true ? id === backup.id : id !== replacedId))
      .filter((other) => other.secretId === backup.secretId)
      .toSorted((a, b) => a.assignedIndex - b.assignedIndex || (a.id < b.id ? -1 : 1))
      .map((other) => store.get('nodes', other.nodeId))
      .find((node) => node?.status.state === 'ready')
    if (storage === 'share' && creator !== undefined && creator.id !== nodeId) {
      const message = `waiting for ${creator.description.hostname} to create the repository`
      throw new SwarmError('ABORTED', message)
    }
    await repository.create()
    return []
  }

  #stage(backup: Backup, signal: AbortSignal): Promise<StagedCopy> {
    const { paths, volumes, localTasks } = this.#components
    const sources = { volumes, localTasks, store: this.#member.store }
    const findLive = (name: string) => findLiveVolume(sources, backup, name)
    const request = { names: backup.volumes, directory: paths.staging, findLive, signal }
    const removeKept = (bytes: number) => volumes.pairs?.reclaimForBackup(backup, bytes, signal)
    return stageVolumes(this.#components, { ...request, removeKept })
  }

  /** The state holds every secret, so it gets a key that only managers can read. */
  async #stageState(settings: ResticSettings): Promise<StagedCopy> {
    const { store } = this.#member.context
    const directory = this.#components.paths.staging
    const secret = findBackupSecret(store, store.cluster()?.spec.Labels, BACKUP_KEY_LABEL)
    if (secret === undefined)
      throw preconditionError('the secret with the backup key does not exist')
    const key = stateKey(secret, settings)
    const { ciphertext } = encryptBackup(this.#components, saveDefinitions(store), key)
    await writeFile(join(directory, STATE_FILE), ciphertext, { mode: 0o600 })
    const state = { name: STATE_NAME, id: store.cluster()?.id ?? '', sizeBytes: ciphertext.length }
    return { directory, volumes: [state], pausedMs: 0 }
  }

  async #applyRetention(
    repository: Repository,
    backup: Backup,
    { earlier, content }: { earlier: readonly Snapshot[]; content: SnapshotContent },
  ): Promise<void> {
    const { serviceId, secretId } = backup
    const standing = standingOf(this.#components.pairs(), backup)
    const keep = snapshotsToKeep(backupLabelsOf(this.#member.store, serviceId))
    const ids = expiredSnapshots(earlier, content, keep, standing).map(({ id }) => id)
    if (ids.length === 0) return
    const nowMs = this.#components.clock.monotonicMs()
    const prunes = nowMs - (this.#prunedMs.get(secretId) ?? -Infinity) >= PRUNE_INTERVAL_MS
    const isDone = await repository.maybeForget(ids, { prunes })
    if (isDone && prunes) this.#prunedMs.set(secretId, nowMs)
    if (!isDone && ids.length > EXPIRED_SNAPSHOTS_MAX)
      throw preconditionError('the repository stays locked')
  }
}

/** Decrypts a secret with the key that one of this node's backups carries, if any does. */
export function grantedContent(
  { store, nodeId, keys }: SwarmMember,
  secret: Secret,
): Uint8Array | undefined {
  const backup = store.find('backups', 'nodeId', nodeId).find(({ secretId, secretKey }) => {
    return secretId === secret.id && secretKey !== ''
  })
  if (backup === undefined) return undefined
  const secretKeys = { [secret.id]: backup.secretKey }
  return decryptSecretContent({ id: backup.id, secretKeys }, secret, keys)
}

/** Resolves symbolic links in the part of `path` that exists. */
async function resolveDirectory(path: string): Promise<string> {
  try {
    return await realpath(path)
  } catch (error) {
    if (!hasErrno(error, 'ENOENT', 'ENOTDIR')) throw error
    return join(await resolveDirectory(dirname(path)), basename(path))
  }
}

/**
 * Classifies the storage at a resolved path. `system` is what remains at a mount point whose disk
 * is missing: memory, or the file system of the root or of the data directory.
 */
export function storageAt(
  table: readonly MountEntry[],
  { path, dataDirectory }: { readonly path: string; readonly dataDirectory: string },
): 'system' | 'disk' | 'share' {
  const mount = findMount(table, path)
  // Btrfs subvolumes of one disk can have different device numbers, but have the same source.
  const isSystem = ['/', dataDirectory].some((other) => {
    const { device, source } = findMount(table, other) ?? {}
    return device === mount?.device || source === mount?.source
  })
  if (mount === undefined || isSystem || IN_MEMORY.test(mount.fileSystem)) return 'system'
  return SHARED.test(mount.fileSystem) ? 'share' : 'disk'
}
