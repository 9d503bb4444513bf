/**
 * Replaces the files of a volume, and sets volumes aside under a `-kept-` name. The caller must
 * hold the volume exclusively.
 *
 * A restore moves the old files away and then moves the new ones into place. If it is interrupted
 * in between, the daemon moves the old files back when it next starts.
 */
import { existsSync } from 'node:fs'
import { lstat, mkdir, readdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { wallTimeText } from '../base/clock.ts'
import { setAside } from '../base/damaged-file.ts'
import { writeFileDurably, syncPath } from '../base/durable-file.ts'
import { SwarmError } from '../base/errors.ts'
import { newIdentifier } from '../base/identifiers.ts'
import { readTextFile } from '../base/json-file.ts'
import {
  makeDirectoryDurably,
  removeDurably,
  renameDurably,
  syncFileSystems,
} from '../host/files/durable-directory.ts'
import { isExternalVolume, type Volume } from '../store/specs/local-volume.ts'
import { firstVersion, newBranch } from '../store/specs/volume-version.ts'
import type { CopyState, KeptVolume } from './copy-state.ts'
import { directoryStamp, isEmpty, saveIdentities, type Identity } from './identity-file.ts'
import type { VolumeDirectories } from './volume-directories.ts'
import type { VolumeIdentities } from './volume-identities.ts'
import { mountsIn } from './volume-mount.ts'
import type { BaseComponents } from '../base/components.ts'
import { discardTree, type CleanUpComponents } from '../host/clean-ups.ts'

/** Leaves room for the suffix of a kept volume's name. */
const KEPT_PREFIX_LENGTH_MAX = 200
const KEPT_SUFFIX = /^-kept-\d{8}-\d{6}(?:-\d+)?$/

export interface ReplaceOptions {
  /** Sets the old files aside instead of deleting them, unless there are none. */
  readonly keepsOld?: boolean
  /** Fails with ALREADY_EXISTS instead of replacing a volume. */
  readonly mustBeNew?: boolean
  /** The labels for the volume, if it is new. */
  readonly labels?: Volume['labels']
}

interface Components extends BaseComponents, CleanUpComponents {
  readonly directories: VolumeDirectories
  readonly copies: CopyState
  readonly identities: VolumeIdentities
  readonly assertReplaceable: (volume: Volume) => Promise<void>
}

export class VolumeReplacements {
  readonly #components: Components
  readonly #staging: string

  constructor(components: Components) {
    this.#components = components
    this.#staging = join(components.directories.root, '.restored')
  }

  /** Undoes the restores that a crash interrupted. Until that succeeds, a volume cannot be used. */
  async recover(): Promise<void> {
    const { copies, log } = this.#components
    for (const name of await listEntries(this.#staging)) {
      await copies
        .install([name], () => this.#undo(name))
        .catch((err: unknown) => log.error({ volume: name, err }, 'could not undo a restore'))
    }
  }

  /** Returns the new name of the old files, if they were kept. */
  async replace(
    name: string,
    fill: (directory: string) => Promise<void>,
    options: ReplaceOptions,
  ): Promise<string | undefined> {
    const { directories, copies, identities, assertReplaceable } = this.#components
    await copies.beforeRead(name)
    const existing = await directories.find(name)
    if (existing !== undefined && options.mustBeNew === true) {
      throw new SwarmError('ALREADY_EXISTS', `volume ${name} already exists, and was not changed`)
    }
    if (existing !== undefined) await assertReplaceable(existing)
    // Files left by an earlier removal must not be mistaken for this volume's old files.
    await removeDurably(directories.removedPath(name))
    const staging = join(this.#staging, name)
    await makeDirectoryDurably(this.#staging, 0o700)
    try {
      await mkdir(staging, { mode: 0o755 })
      await fill(staging)
      await syncFileSystems([directories.root])
      // A container may have started while the archive was unpacked.
      if (existing !== undefined) await assertReplaceable(existing)
      return await this.#swap(name, staging, options)
    } finally {
      await this.#undo(name)
      await discardTree(this.#components, staging)
      await syncPath(this.#staging)
      await identities.read(name)
    }
  }

  /**
   * Renames a volume that has files, and returns its new name. Mounted storage stays in place.
   * @throws FAILED_PRECONDITION if a container uses the volume, or something is mounted in it
   */
  async setAside(name: string): Promise<string | undefined> {
    const { directories, copies, identities, assertReplaceable } = this.#components
    const volume = await directories.find(name)
    if (volume === undefined || isExternalVolume(volume.options)) return undefined
    await assertReplaceable(volume)
    if (!(await hasFiles(volume))) return undefined
    const kept = await this.planKept(volume)
    await this.#moveAside(volume, kept)
    await copies.beforeWrite(name)
    await copies.forget(name)
    await identities.read(name)
    return kept.name
  }

  /**
   * Gives a kept volume its former name back, and sets the volume of that name aside with
   * `keptLabel`. A crash leaves each of them whole under some name.
   */
  async bringBack(
    kept: Volume,
    { name, labels }: Pick<Volume, 'name' | 'labels'>,
    keptLabel: string,
  ): Promise<void> {
    const { directories, copies, identities, assertReplaceable } = this.#components
    await copies.beforeRead(name)
    const current = await directories.find(name)
    if (current !== undefined) {
      await assertReplaceable(current)
      // On its own branch, it cannot be mistaken for the volume of which it is a copy.
      await identities.branch(name, 'changed')
      await copies.beforeWrite(name)
      const labelled = { ...current, labels: { ...current.labels, [keptLabel]: name } }
      await this.#moveAside(current, await this.planKept(labelled))
    }
    await copies.forget(name)
    await copies.beforeWrite(kept.name)
    const identity = await identities.read(kept.name)
    const { replaced } = await identities.planSwap(kept.name, kept.mountpoint, undefined)
    await this.#moveAside(kept, { name, labels, identities: replaced })
    // The notice about the old branch has been given, which must not hide a later one.
    await identities.branch(name, 'live')
    await directories.removeRecord(kept.name)
    await copies.forget(kept.name)
    identities.onRemoved(kept.name, identity)
  }

  /** Chooses the name under which a volume will be set aside. It keeps its identity. */
  async planKept({ name, labels, mountpoint }: Volume): Promise<KeptVolume> {
    const { clock, directories, copies, identities } = this.#components
    const time = wallTimeText(clock.wallMs()).slice(0, 19).replaceAll(/[-:]/g, '').replace('T', '-')
    const base = `${name.slice(0, KEPT_PREFIX_LENGTH_MAX)}-kept-${time}`
    let keptName = base
    for (let number = 2; existsSync(directories.path(keptName)); number++)
      keptName = `${base}-${number}`
    await identities.verify(name)
    const { replaced } = await identities.planSwap(name, mountpoint, undefined)
    return { name: keptName, labels, identities: replaced, marker: await copies.marker(name) }
  }

  async #swap(
    name: string,
    staging: string,
    { keepsOld = false, labels }: ReplaceOptions,
  ): Promise<string | undefined> {
    const { directories, copies, identities } = this.#components
    const existing = await directories.find(name)
    const identity = await this.#restoredIdentity(name)
    const keeps = keepsOld && existing !== undefined && (await hasFiles(existing))
    const kept = keeps ? await this.planKept(existing) : undefined
    const { next, replaced } = await identities.planSwap(name, staging, identity)
    // With an entry for each directory, the identity is right whichever one a power cut leaves.
    await saveIdentities(copies.path(name, 'identity'), next.toSpliced(1, 0, ...replaced))
    await copies.beforeWrite(name)
    const moveIn = (): Promise<void> => renameDurably(staging, directories.path(name))
    if (existing === undefined) await directories.create(name, { labels }, staging)
    else if (kept === undefined) await directories.discardFiles(existing, moveIn)
    else {
      await makeDirectoryDurably(dirname(copies.path(name, 'kept')), 0o700)
      await writeFileDurably(copies.path(name, 'kept'), Buffer.from(kept.name))
      await this.#moveAside(existing, kept)
      await moveIn()
    }
    await saveIdentities(copies.path(name, 'identity'), next)
    return kept?.name
  }

  async #restoredIdentity(name: string): Promise<Identity | undefined> {
    const { identities, random } = this.#components
    if (!identities.isEnabled && !identities.hasFile(name)) return undefined
    const old = await identities.ensure(name)
    const version = old ? newBranch(old.version, random) : firstVersion(newIdentifier(random))
    return { version, state: 'changed' }
  }

  async #moveAside({ name, mountpoint }: Volume, kept: KeptVolume): Promise<void> {
    const { directories, copies, identities } = this.#components
    const isLink = (await lstat(mountpoint)).isSymbolicLink()
    const [mounted] = isLink ? [] : await mountsIn(mountpoint)
    if (mounted !== undefined) {
      const message = `volume ${name}: something is mounted at ${mounted}; unmount it first`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    await copies.saveKept(kept)
    await renameDurably(mountpoint, directories.path(kept.name))
    await directories.saveRecord(kept.name, kept.labels)
    await directories.forgetSeeding(name)
    await identities.read(kept.name)
  }

  /** Moves the old files back if a restore moved them away and did not put new ones in place. */
  async #undo(name: string): Promise<void> {
    const { directories, copies, log } = this.#components
    const keptName = await readTextFile(copies.path(name, 'kept'))
    // A truncated name could be that of another volume.
    const prefix = name.slice(0, KEPT_PREFIX_LENGTH_MAX)
    if (keptName !== undefined && !KEPT_SUFFIX.test(keptName.slice(prefix.length))) {
      const effect = `if volume ${name} is missing, restore it again; see also ${prefix}-kept-*`
      return await setAside(log, copies.path(name, 'kept'), effect)
    }
    const old = keptName === undefined ? directories.removedPath(name) : directories.path(keptName)
    const isMovedAway = (await listEntries(dirname(old))).includes(keptName ?? name)
    if (isMovedAway && !(await directories.names()).includes(name)) {
      await renameDurably(old, directories.path(name))
      log.warn({ volume: name }, 'a restore was interrupted; the volume keeps its old files')
    }
    if (keptName === undefined) return
    await removeDurably(copies.path(name, 'kept'))
    await this.#components.identities.read(keptName)
  }
}

async function hasFiles(volume: Volume): Promise<boolean> {
  return (await directoryStamp(volume)) !== undefined && !(await isEmpty(volume))
}

async function listEntries(directory: string): Promise<readonly string[]> {
  return existsSync(directory) ? await readdir(directory) : []
}
