/**
 * The version of one volume on the source of a copy. The caller must hold the volume exclusively.
 */
import { SwarmError } from '../../base/errors.ts'
import { includes, nextGeneration, type VolumeVersion } from '../../store/specs/volume-version.ts'
import { isUnchangedCopy } from '../../store/tables/volumes.ts'
import type { VolumeStore } from '../../volumes/volume-store.ts'
import type { Snapshot } from './methods.ts'

export class SourceVersion {
  /** The version that the destination has agreed to receive. Undefined without an identity. */
  readonly announced: VolumeVersion | undefined
  /** Set by the final pass. */
  snapshot: Snapshot | undefined
  readonly #volumes: VolumeStore
  readonly #name: string

  private constructor(volumes: VolumeStore, name: string, announced: VolumeVersion | undefined) {
    this.#volumes = volumes
    this.#name = name
    this.announced = announced
  }

  /** @throws NOT_FOUND if an empty directory has taken the volume's place */
  static async open(
    volumes: VolumeStore,
    name: string,
    identifies: boolean,
  ): Promise<SourceVersion> {
    const { identities } = volumes
    const identity = await (identifies ? identities.ensure(name) : identities.read(name))
    if (identity === undefined && identities.hasFile(name)) {
      const message = `volume ${name}: its files are gone; check that its disk is mounted`
      throw new SwarmError('NOT_FOUND', message)
    }
    return new SourceVersion(volumes, name, identity?.version)
  }

  /**
   * Gives the files of the final pass a version, and makes sure that later writes get another one.
   * @throws ABORTED if the volume is no longer the one that was announced
   */
  async seal(pass: {
    readonly fingerprint: string
    readonly takenMs: number
    /** Whether a container can write without preparing the volume again. */
    readonly isOpen: boolean
  }): Promise<void> {
    if (this.announced === undefined) return
    const { identities, copies } = this.#volumes
    const { fingerprint, takenMs, isOpen } = pass
    const name = this.#name
    await copies.checkMarker(name, fingerprint)
    const found = await identities.read(name)
    if (found === undefined || !includes(found.version, this.announced))
      throw new SwarmError('ABORTED', `volume ${name} was replaced during the copy`)
    if (isUnchangedCopy(found)) {
      this.snapshot = { version: found.version, takenMs: found.takenMs ?? takenMs }
      return
    }
    const { state, sealedAs = fingerprint } = found
    // The files may have been edited on the host since the last snapshot.
    const version = sealedAs === fingerprint ? found.version : nextGeneration(found.version)
    await identities.write(
      name,
      isOpen
        ? { version: nextGeneration(version), state }
        : { version, state, sealedAs: fingerprint },
    )
    this.snapshot = { version, takenMs }
  }

  /** Call after the volume has been moved, and has been given its marker. */
  async leaveBehind(otherNodeId: string): Promise<void> {
    if (this.snapshot === undefined) return
    const leftover = { ...this.snapshot, state: 'leftover', otherNodeId } as const
    await this.#volumes.identities.write(this.#name, leftover)
  }
}
