/**
 * Volume options may contain server passwords, so they are encrypted on disk. They have their own
 * key, which is stored outside the volumes directory and is kept when the node leaves its swarm.
 */
import { join } from 'node:path'
import { damagedFileError } from '../base/damaged-file.ts'
import { isSwarmError } from '../base/errors.ts'
import { Lazy } from '../base/lazy.ts'
import type { OptionsCipher } from './volume-directories.ts'
import type { Random } from '../base/random.ts'
import { newDataKey, unseal, readDataKey, seal, writeDataKey } from '../identity/sealing.ts'

const PURPOSE = 'skein volume'

/** Creates a cipher that uses the key in `dataDirectory`. The key is generated on first use. */
export function createOptionsCipher(
  components: { readonly random: Random },
  dataDirectory: string,
): OptionsCipher {
  const path = join(dataDirectory, 'volumes.key')
  const readKey = (): Promise<Uint8Array | undefined> =>
    readDataKey(path).catch((error: unknown) => {
      if (!isSwarmError(error, 'STORAGE_CORRUPT')) throw error
      throw damagedFileError(path, 'restore it from a backup, or delete it to get a new key')
    })
  const sealingKey = new Lazy(async () => {
    const existing = await readKey()
    if (existing !== undefined) return existing
    const key = newDataKey(components.random)
    await writeDataKey(path, key)
    return key
  })
  return {
    async seal(text) {
      const ciphertext = seal(components, await sealingKey.get(), PURPOSE, Buffer.from(text))
      return Buffer.from(ciphertext).toString('base64')
    },
    async open(ciphertext) {
      const key = await readKey()
      if (key === undefined) return undefined
      const text = unseal(key, PURPOSE, new Uint8Array(Buffer.from(ciphertext, 'base64')))
      return Buffer.from(text).toString('utf8')
    },
  }
}
