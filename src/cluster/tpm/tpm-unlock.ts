/**
 * Implements `--unlock-tpm`: keeps a copy of the unlock key that only this machine's TPM can
 * recover. `keys/key-lock.ts` reports each change of the key, and `keys/unlocker.ts` asks for the
 * key when the manager starts.
 *
 * A TPM that fails never keeps the node key from being encrypted. The failure is reported in
 * `status`, and the operation is retried.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { Listeners } from '../../base/listeners.ts'
import type { TpmStatus } from '../swarm-status.ts'
import { backoffMs } from '../../base/backoff.ts'
import type { Timer } from '../../base/clock.ts'
import { damagedFileError } from '../../base/damaged-file.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { newDataKey } from '../../identity/sealing.ts'
import { SEALED_KEY_FILE, removeSealedKey } from '../swarm-directory.ts'
import { decryptUnlockKeys, readSealedKeyFile, writeSealedKeyFile } from './sealed-key-file.ts'
import type { WrappingKey } from './sealed-key-file.ts'
import { ForeignTpmError, Tpm, pcrText, unmeasuredPcrs } from './tpm.ts'
import type { SealedObject, TpmOptions } from './tpm.ts'
import type { BaseComponents } from '../../base/components.ts'

const RETRY_BACKOFF = { minMs: 1_000, maxMs: 60_000 }

/** How often a running manager checks that the TPM would still unlock it. */
export const CHECK_INTERVAL_MS = 3_600_000

/** The unlock keys that encrypt the node key before and after a change, if any. */
interface KeyChange {
  readonly from: Uint8Array | undefined
  readonly to: Uint8Array | undefined
}

export class TpmUnlock {
  readonly #components: BaseComponents
  readonly #options: TpmOptions
  readonly #tpm: Tpm
  readonly #directory: string
  readonly #queue = new SerialQueue()
  readonly #listeners = new Listeners()
  /** Calls `listener` when `status` may have changed. The result unsubscribes it. */
  readonly onChange = this.#listeners.subscribe
  /** The unlock keys that the file should hold. Empty unless the node key is encrypted. */
  #keys: readonly Uint8Array[] = []
  /** Set once a wrapping key has been sealed or unsealed with the selected PCRs. */
  #wrappingKey: WrappingKey | undefined
  #failure: string | undefined
  #failures = 0
  #timer: Timer | undefined

  /** `directory` is `<data>/swarm`. */
  constructor(components: BaseComponents, options: TpmOptions, directory: string) {
    this.#components = components
    this.#options = options
    this.#tpm = new Tpm(components, options)
    this.#directory = directory
  }

  get status(): TpmStatus {
    const pcrs = pcrText(this.#options.pcrs)
    if (this.#keys.length === 0) return { state: 'unused', pcrs, problem: this.#failure }
    if (this.#failure !== undefined) return { state: 'failed', pcrs, problem: this.#failure }
    if (this.#wrappingKey === undefined) return { state: 'sealing', pcrs }
    const unmeasured = unmeasuredPcrs(this.#wrappingKey.object).join(', ')
    if (unmeasured === '') return { state: 'sealed', pcrs }
    const problem = `nothing was measured into PCR ${unmeasured}, so it adds no protection`
    return { state: 'sealed', pcrs, problem }
  }

  /** Returns the stored unlock key for which `fits` is true. @throws the reason if there is none */
  recover(fits: (unlockKey: Uint8Array) => boolean): Promise<Uint8Array> {
    return this.#queue.run(async () => {
      const file = await readSealedKeyFile(this.#path)
      if (file === undefined && existsSync(this.#path))
        throw damagedFileError(this.#path, 'run "skein swarm unlock" to seal the key again')
      if (file === undefined) throw new SwarmError('NOT_FOUND', 'no sealed key was found')
      const { object } = file
      const isCurrent = this.#hasSelectedPcrs(object)
      // Keep the old key while a mistake in the option would prevent its replacement.
      if (!isCurrent) await this.#tpm.check()
      const secret = await this.#tpm.unseal(object)
      const unlockKey = decryptUnlockKeys(file, secret).find(fits)
      if (unlockKey === undefined) throw new SwarmError('NOT_FOUND', 'the sealed key is outdated')
      this.#keys = [unlockKey]
      this.#wrappingKey = isCurrent ? { secret, object } : undefined
      if (!isCurrent) await this.#attempt(() => this.#store())
      return unlockKey
    })
  }

  /**
   * Calls `rewrite`, which changes the encryption of the node key. Meanwhile the file holds both
   * unlock keys, so that a power cut at any moment leaves the right one.
   * @throws only the error of `rewrite`
   */
  change({ from, to }: KeyChange, rewrite: () => Promise<void>): Promise<void> {
    return this.#queue.run(async () => {
      const hadFailed = this.#failure !== undefined
      try {
        const keys = isDeepStrictEqual(from, to) ? [to] : [to, from]
        this.#keys = keys.filter((key) => key !== undefined)
        if (to !== undefined) await this.#attempt(() => this.#store())
        await rewrite()
        this.#keys = to === undefined ? [] : [to]
        // Do not wait a second time for a TPM that has just failed.
        if (to === undefined || this.#wrappingKey !== undefined)
          await this.#attempt(() => this.#store())
      } finally {
        // Test an unused TPM before it is needed, and a failed one before it counts as working.
        this.#scheduleCheck(this.#keys.length === 0 || hadFailed ? 0 : undefined)
      }
    })
  }

  /** Stops the checks until the next `change`. The file stays. */
  suspend(): Promise<void> {
    return this.#queue.run(() => {
      this.#timer?.cancel()
      this.#timer = undefined
      this.#keys = []
      this.#setFailure(undefined)
      return Promise.resolve()
    })
  }

  get #path(): string {
    return join(this.#directory, SEALED_KEY_FILE)
  }

  #hasSelectedPcrs(object: SealedObject): boolean {
    return pcrText(object.pcrs) === pcrText(this.#options.pcrs)
  }

  /** Makes the file hold `#keys`. It needs the TPM only if there is no wrapping key yet. */
  async #store(): Promise<void> {
    if (this.#keys.length === 0) {
      this.#wrappingKey = undefined
      await removeSealedKey(this.#directory)
      return
    }
    const file = await readSealedKeyFile(this.#path)
    if (file === undefined) this.#wrappingKey = undefined
    this.#wrappingKey ??= await this.#sealWrappingKey().catch(async (error: unknown) => {
      // A key with other PCRs may be easier to unseal, so it must not outlive the option.
      if (file && !this.#hasSelectedPcrs(file.object)) await removeSealedKey(this.#directory)
      throw error
    })
    if (file && isDeepStrictEqual(decryptUnlockKeys(file, this.#wrappingKey.secret), this.#keys))
      return
    await writeSealedKeyFile(this.#components, this.#path, this.#wrappingKey, this.#keys)
  }

  async #sealWrappingKey(): Promise<WrappingKey> {
    const secret = newDataKey(this.#components.random)
    const object = await this.#tpm.seal(secret)
    // Find out now, and not at the next start, if the TPM does not give it back.
    await this.#tpm.unseal(object)
    this.#components.log.info({ pcrs: pcrText(object.pcrs) }, 'sealed the unlock key to the TPM')
    return { secret, object }
  }

  /**
   * Seals again if the TPM was cleared. A changed PCR is only reported, because it may well have
   * its old value after the next boot.
   */
  async #check(): Promise<void> {
    if (this.#keys.length === 0) await this.#tpm.check()
    try {
      if (this.#wrappingKey !== undefined) await this.#tpm.unseal(this.#wrappingKey.object)
    } catch (error) {
      if (!(error instanceof ForeignTpmError)) throw error
      this.#wrappingKey = undefined
    }
    await this.#store()
  }

  #scheduleCheck(delayMs = this.#checkDelayMs): void {
    this.#timer?.cancel()
    const timer = this.#components.clock.after(delayMs, () => {
      void this.#queue.run(async () => {
        if (this.#timer !== timer) return
        await this.#attempt(() => this.#check())
        this.#scheduleCheck()
      })
    })
    this.#timer = timer
  }

  get #checkDelayMs(): number {
    return this.#failures === 0 ? CHECK_INTERVAL_MS : backoffMs(this.#failures - 1, RETRY_BACKOFF)
  }

  async #attempt(work: () => Promise<void>): Promise<void> {
    this.#setFailure(await work().then(() => undefined, errorText))
  }

  #setFailure(failure: string | undefined): void {
    this.#failures = failure === undefined ? 0 : this.#failures + 1
    if (failure !== undefined && failure !== this.#failure)
      this.#components.log.error({ err: failure }, 'the TPM cannot unlock this node')
    this.#failure = failure
    this.#listeners.notify()
  }
}
