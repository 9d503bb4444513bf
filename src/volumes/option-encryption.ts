/**
 * The options of volumes may hold passwords of servers, so this node's disk has them only sealed:
 * under a key of their own, which lies outside their directory, and stays when the node leaves its
 * swarm.
 */
import { join } from 'node:path'
import type { OptionsSeal } from './volume-store.ts'
import type { Random } from '../base/random.ts'
import { newDataKey, unseal, readDataKey, seal, writeDataKey } from '../identity/sealing.ts'

const PURPOSE = 'skein volume'

/** Seals and opens with the key of `dataDirectory`, which is made when it is first needed. */
export function volumeSeal(
  components: { readonly random: Random },
  dataDirectory: string,
): OptionsSeal {
  const path = join(dataDirectory, 'volumes.key')
  let making: Promise<Uint8Array> | undefined
  const made = async (): Promise<Uint8Array> => {
    const known = await readDataKey(path)
    if (known !== undefined) return known
    const key = newDataKey(components.random)
    await writeDataKey(path, key)
    return key
  }
  return {
    async seal(text) {
      making ??= made()
      const box = seal(components, await making, PURPOSE, Buffer.from(text))
      return Buffer.from(box).toString('base64')
    },
    async open(box) {
      const key = await readDataKey(path)
      if (key === undefined) return undefined
      const text = unseal(key, PURPOSE, new Uint8Array(Buffer.from(box, 'base64')))
      return Buffer.from(text).toString('utf8')
    },
  }
}
