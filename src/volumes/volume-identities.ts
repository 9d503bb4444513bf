/**
 * Keeps each volume's identity in step with its files (docs/internals/volumes.md). The caller of a
 * method that uses the disk must hold the volume exclusively, except for `peek`.
 *
 * Invariant: a version that has left this node in a snapshot is durably replaced before the files
 * can change.
 */
import { existsSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import { newIdentifier } from '../base/identifiers.ts'
import { Listeners } from '../base/listeners.ts'
import type { Random } from '../base/random.ts'
import { setMember } from '../base/set-member.ts'
import type { Volume } from '../store/specs/local-volume.ts'
import { firstVersion, newBranch, nextGeneration } from '../store/specs/volume-version.ts'
import { isUnchangedCopy, reportFields, type VolumeReport } from '../store/tables/volumes.ts'
import type { CopyState } from './copy-state.ts'
import { directoryStamp, matchIdentity, saveIdentities } from './identity-file.ts'
import type { Identity, IdentityEntry, IdentityMatch } from './identity-file.ts'
import type { VolumeDirectories } from './volume-directories.ts'

/** What identities need from the node's swarm. Implemented by `volume-reporter.ts`. */
export interface IdentitySwarm {
  readonly nodeId: string
  /** Whether the swarm has the `volumeIdentities` feature. */
  readonly hasIdentities: boolean
  /** Returns the role that a volume had before the swarm had the feature. */
  formerUse(name: string): FormerUse | undefined
}

export type FormerUse = Pick<VolumeReport, 'state' | 'takenMs'>

/** `live` stands for a swarm task, and `changed` for any other writer. */
export type Writer = 'live' | 'changed'

interface Components {
  readonly random: Random
  readonly copies: CopyState
  readonly directories: VolumeDirectories
}

export class VolumeIdentities {
  /** Set while this node is in a swarm. */
  swarm: IdentitySwarm | undefined
  readonly #components: Components
  /** The identities as they were last read or written. */
  readonly #reports = new Map<string, VolumeReport>()
  readonly #routine = new Set<string>()
  readonly #listeners = new Listeners<[name: string, report: VolumeReport | undefined]>()
  /**
   * Calls `listener` when {@link reports} or {@link isRoutine} changes, or a volume is created. The
   * report is undefined if the volume has vanished, or has no identity.
   */
  readonly onChange = this.#listeners.subscribe

  constructor(components: Components) {
    this.#components = components
  }

  get isEnabled(): boolean {
    return this.swarm?.hasIdentities === true
  }

  get reports(): ReadonlyMap<string, VolumeReport> {
    return this.#reports
  }

  /** Whether a pair is copying the volume routinely, so that its generations go unreported. */
  isRoutine(name: string): boolean {
    return this.#routine.has(name)
  }

  setRoutine(name: string, isRoutine: boolean): void {
    if (isRoutine === this.isRoutine(name)) return
    setMember(this.#routine, name, isRoutine)
    this.#listeners.notify(name, this.#reports.get(name))
  }

  /** Whether a volume of this name has an identity, or had one before its directory vanished. */
  hasFile(name: string): boolean {
    return existsSync(this.#path(name))
  }

  /** Reads an identity for display. It may be out of date by the time that it is returned. */
  async peek(volume: Volume): Promise<Identity | undefined> {
    if (!this.hasFile(volume.name)) return undefined
    return (await matchIdentity(this.#path(volume.name), volume)).current?.identity
  }

  /** Reads an identity from the disk. Returns undefined if there is none, or no volume. */
  async read(name: string): Promise<Identity | undefined> {
    const { copies, random } = this.#components
    await copies.beforeRead(name)
    const match = this.hasFile(name) ? await this.#match(name) : undefined
    const found = match?.current?.identity
    // The file is damaged. Without an identity, the volume's data would count as missing.
    if (match?.directory !== undefined && found === undefined && match.others.length === 0)
      return await this.renew(name, 'changed')
    // A copy loses its marker when its files are edited, or are used by release 0.3.0. A damaged
    // marker counts as lost, because it can no longer reveal an edit.
    if (found !== undefined && isUnchangedCopy(found) && (await copies.marker(name)) === undefined)
      return await this.write(name, { version: newBranch(found.version, random), state: 'changed' })
    this.#publish(name, found)
    return found
  }

  /** Like {@link read}, but gives an identity to an existing volume that has never had one. */
  async ensure(name: string): Promise<Identity | undefined> {
    const found = await this.read(name)
    const volume = this.hasFile(name) ? undefined : await this.#components.directories.find(name)
    if (volume === undefined || (await directoryStamp(volume)) === undefined) return found
    const { firstIdentity } = await import('./identity-migration.ts')
    await this.write(name, await firstIdentity({ ...this.#components, swarm: this.swarm }, volume))
    return await this.verify(name)
  }

  /** Like {@link read}, but also lists the files of a copy, to notice edits made on the host. */
  async verify(name: string): Promise<Identity | undefined> {
    const { copies, directories } = this.#components
    await copies.beforeRead(name)
    const marker = await copies.marker(name)
    const volume = marker && (await directories.find(name))
    // The marker of a copy whose disk is missing must stay.
    if (volume !== undefined && (!this.hasFile(name) || (await this.read(name)) !== undefined)) {
      const { treeFingerprint } = await import('./scanning/tree-listing.ts')
      await copies.checkMarker(name, await treeFingerprint(volume.mountpoint))
    }
    return await this.read(name)
  }

  /** Call before anything can change the files of an existing volume. */
  async beforeWrite(name: string, writer: Writer): Promise<void> {
    const found = await this.read(name)
    if (found !== undefined) await this.write(name, this.#afterWrite(found, writer))
    // The files that are about to be written must not inherit a missing directory's identity.
    else if (this.hasFile(name)) await this.renew(name, writer)
    await this.#components.copies.beforeWrite(name)
  }

  /** Makes a volume that is about to be written start a new branch. */
  async branch(name: string, state: Writer): Promise<void> {
    const found = await this.read(name)
    if (found === undefined) return
    await this.write(name, { version: newBranch(found.version, this.#components.random), state })
  }

  /** Declares that the volume's directory holds a new volume. */
  async renew(name: string, state: Writer, volumeId?: string): Promise<Identity | undefined> {
    const version = firstVersion(volumeId ?? newIdentifier(this.#components.random))
    return await this.write(name, { version, state })
  }

  /** Sets the identity of the volume's directory. Returns undefined if there is no directory. */
  async write(name: string, identity: Identity): Promise<Identity | undefined> {
    const { directory, current, others } = await this.#match(name)
    if (directory === undefined) return undefined
    const entry = { directory, identity }
    if (!isDeepStrictEqual(entry, current))
      await saveIdentities(this.#path(name), [entry, ...others])
    this.#publish(name, identity)
    return identity
  }

  /**
   * Returns the entries of the identity file for when `mountpoint` has replaced the volume's
   * directory, and the entry of the replaced directory.
   */
  async planSwap(
    name: string,
    mountpoint: string,
    identity: Identity | undefined,
  ): Promise<Readonly<Record<'next' | 'replaced', readonly IdentityEntry[]>>> {
    const old = await this.#match(name)
    const directory = await directoryStamp({ mountpoint })
    const others = old.others.filter((entry) => entry.directory !== directory)
    return {
      next: identity && directory ? [{ directory, identity }, ...others] : [],
      replaced: old.current && old.directory ? [{ ...old.current, directory: old.directory }] : [],
    }
  }

  /** Call when a volume has been created, because a service may be waiting for it. */
  onCreated(name: string): void {
    this.#listeners.notify(name, this.#reports.get(name))
  }

  /** Call when a user has removed the volume, whose identity was `last`. */
  onRemoved(name: string, last: Identity | undefined): void {
    this.#reports.delete(name)
    const report = last && ({ version: last.version, state: 'removed' } as const)
    this.#listeners.notify(name, report)
  }

  #afterWrite(found: Identity, writer: Writer): Identity {
    const { version, state, sealedAs } = found
    if (isUnchangedCopy(found))
      return { version: newBranch(version, this.#components.random), state: writer }
    return {
      version: sealedAs === undefined ? version : nextGeneration(version),
      state: state === 'live' ? state : writer,
    }
  }

  #publish(name: string, identity: Identity | undefined): void {
    const report = identity && reportFields(identity)
    if (isDeepStrictEqual(report, this.#reports.get(name))) return
    if (report === undefined) this.#reports.delete(name)
    else this.#reports.set(name, report)
    this.#listeners.notify(name, report)
  }

  async #match(name: string): Promise<IdentityMatch> {
    return await matchIdentity(this.#path(name), await this.#components.directories.find(name))
  }

  #path(name: string): string {
    return this.#components.copies.path(name, 'identity')
  }
}
