/**
 * Volume options may contain server passwords, so they are encrypted on disk. They have their own
 * key, which is stored outside the volumes directory and is kept when the node leaves its swarm.
 */
import { join } from 'node:path'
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
  let keyPromise: Promise<Uint8Array> | undefined
  const loadOrCreateKey = async (): Promise<Uint8Array> => {
    const existing = await readDataKey(path)
    if (existing !== undefined) return existing
    const key = newDataKey(components.random)
    await writeDataKey(path, key)
    return key
  }
  return {
    async seal(text) {
      keyPromise ??= loadOrCreateKey()
      const ciphertext = seal(components, await keyPromise, PURPOSE, Buffer.from(text))
      return Buffer.from(ciphertext).toString('base64')
    },
    async open(ciphertext) {
      const key = await readDataKey(path)
      if (key === undefined) return undefined
      const text = unseal(key, PURPOSE, new Uint8Array(Buffer.from(ciphertext, 'base64')))
      return Buffer.from(text).toString('utf8')
    },
  }
}
