/**
 * The file from which the TPM recovers the unlock key. The TPM seals a random wrapping key, which
 * in turn encrypts the unlock key. A rotation therefore works while the TPM does not, and keeps
 * the PCR values that the key was first sealed to.
 */
import * as z from 'zod'
import { writeFileDurably } from '../../base/durable-file.ts'
import { isSwarmError } from '../../base/errors.ts'
import { readJsonFile } from '../../base/json-file.ts'
import type { Random } from '../../base/random.ts'
import { erasingOldContent } from '../../identity/key-file.ts'
import { seal, unseal } from '../../identity/sealing.ts'
import type { SealedObject } from './tpm.ts'

const PURPOSE = 'skein unlock key'
const VERSION = 1

const fileSchema = z.object({
  version: z.literal(VERSION),
  object: z.object({
    primary: z.base64(),
    public: z.base64(),
    private: z.base64(),
    pcrs: z
      .object({
        bank: z.string().regex(/^\w+$/),
        indexes: z.array(z.int().nonnegative()),
        values: z.array(z.string()),
      })
      .optional(),
  }),
  /** The encrypted unlock key. During a rotation, both the new one and the old one. */
  keys: z.array(z.base64()),
})

export type SealedKeyFile = z.infer<typeof fileSchema>

/** A wrapping key, both in the clear and sealed. */
export interface WrappingKey {
  readonly secret: Uint8Array
  readonly object: SealedObject
}

/** Returns undefined if the file is missing or damaged. */
export async function readSealedKeyFile(path: string): Promise<SealedKeyFile | undefined> {
  return fileSchema.safeParse(await readJsonFile(path)).data
}

/** @throws STORAGE_FULL, INTERNAL */
export async function writeSealedKeyFile(
  components: { readonly random: Random },
  path: string,
  { secret, object }: WrappingKey,
  unlockKeys: readonly Uint8Array[],
): Promise<void> {
  const keys = unlockKeys.map((key) =>
    Buffer.from(seal(components, secret, PURPOSE, key)).toString('base64'),
  )
  const content = Buffer.from(JSON.stringify({ version: VERSION, object, keys }))
  await erasingOldContent(path, () => writeFileDurably(path, content))
}

/** Returns the unlock keys that `secret` decrypts. */
export function decryptUnlockKeys(file: SealedKeyFile, secret: Uint8Array): readonly Uint8Array[] {
  return file.keys.flatMap((text) => {
    try {
      return [unseal(secret, PURPOSE, Buffer.from(text, 'base64'))]
    } catch (error) {
      if (isSwarmError(error, 'STORAGE_CORRUPT')) return []
      throw error
    }
  })
}
