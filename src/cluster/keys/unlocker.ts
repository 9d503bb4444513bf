/** Finds the unlock key when a manager resumes with an encrypted node key. */
import { join } from 'node:path'
import type { SwarmStatus } from '../swarm-status.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { readUnlockKeyTest } from '../../identity/node-key.ts'
import { readUnlockKey } from '../../identity/unlock-key.ts'
import { NODE_KEY_FILE, removeSealedKey } from '../swarm-directory.ts'
import type { TpmUnlock } from '../tpm/tpm-unlock.ts'

interface Components {
  readonly log: Logger
  readonly tpm?: TpmUnlock | undefined
}

interface Options {
  /** `<data>/swarm` */
  readonly directory: string
  readonly unlockKeyFile?: string | undefined
}

type KeyTest = (unlockKey: Uint8Array) => boolean

export class Unlocker {
  readonly #components: Components
  readonly #options: Options
  /** The key that last worked, for when the membership has to be resumed again. */
  #lastKey: Uint8Array | undefined
  /** Why the TPM and the key file did not provide the key in the last attempt. */
  #obstacle: string | undefined

  constructor(components: Components, options: Options) {
    this.#components = components
    this.#options = options
  }

  /** Whether a later attempt may find the key without an operator's command. */
  get isAutomatic(): boolean {
    return this.#components.tpm !== undefined || this.#options.unlockKeyFile !== undefined
  }

  get status(): Pick<SwarmStatus, 'unlockObstacle' | 'tpm'> {
    return { unlockObstacle: this.#obstacle, tpm: this.#components.tpm?.status }
  }

  /**
   * Tries `candidate`, the TPM and the key file, in this order.
   * @returns undefined if the node key is not encrypted
   * @throws LOCKED
   */
  async findKey(candidate: Uint8Array | undefined): Promise<Uint8Array | undefined> {
    const { tpm, log } = this.#components
    const { directory } = this.#options
    if (tpm === undefined && (await removeSealedKey(directory)))
      log.warn({}, 'deleted the unlock key that was sealed to the TPM: --unlock-tpm is not set')
    const fits = await readUnlockKeyTest(join(directory, NODE_KEY_FILE))
    if (fits === undefined) return undefined
    const obstacles: string[] = []
    const note = (source: string) => (error: unknown) => {
      obstacles.push(`${source}: ${errorText(error)}`)
      return undefined
    }
    this.#lastKey =
      [candidate, this.#lastKey].find((key) => key !== undefined && fits(key)) ??
      (await tpm?.recover(fits).catch(note('--unlock-tpm'))) ??
      (await this.#readKeyFile(fits).catch(note('--unlock-key-file')))
    this.#obstacle = obstacles.length === 0 ? undefined : obstacles.join('; ')
    if (this.#lastKey !== undefined) return this.#lastKey
    throw new SwarmError('LOCKED', this.#obstacle ?? 'swarm: this manager is locked')
  }

  async #readKeyFile(fits: KeyTest): Promise<Uint8Array | undefined> {
    const key = await readUnlockKey(this.#options.unlockKeyFile)
    if (key === undefined || fits(key)) return key
    throw new SwarmError('LOCKED', "the file does not hold this manager's unlock key")
  }
}
