/**
 * Authenticated encryption ("sealing") for data that must not be readable from the Raft log or the
 * disk. The data is encrypted with the cluster's data key, which only managers have, using
 * AES-256-GCM and a random nonce. The purpose is included as additional authenticated data, so one
 * kind of ciphertext cannot be substituted for another.
 *
 * Ciphertext layout: version (1 byte) ‖ nonce (12) ‖ encrypted data ‖ tag (16). Random nonces are
 * safe for 2^32 messages per key (NIST SP 800-38D §8.3), far more than a cluster ever encrypts.
 */
import { createCipheriv, createDecipheriv, createHmac } from 'node:crypto'
import { decode, encode } from 'msgpackr'
import { assert } from '../base/assert.ts'
import { writeFileDurably } from '../base/durable-file.ts'
import { SwarmError } from '../base/errors.ts'
import type { Random } from '../base/random.ts'
import { isRecord } from '../base/json.ts'
import { readKeyFile } from './key-file.ts'
import { decodeOneTimeSecrets, type OneTimeSecret } from './one-time-secrets.ts'

const DATA_KEY_BYTES = 32

const VERSION = 1
const NONCE_BYTES = 12
const TAG_BYTES = 16
const FINGERPRINT_DIGITS = 16
/** Bytes that encryption adds to the plaintext. */
export const SEALING_OVERHEAD_BYTES = 1 + NONCE_BYTES + TAG_BYTES
const CIPHER = 'aes-256-gcm'
const CLUSTER_SECRETS = 'skein cluster secrets'

/** Secrets that only managers may know. */
export interface ClusterSecrets {
  /** Seed of the root key, 32 bytes. */
  readonly rootPrivateKey: Uint8Array
  /** Secrets of the two join tokens, 25 base-36 digits each. */
  readonly workerSecret: string
  readonly managerSecret: string
  /** Secrets of one-time tokens, oldest first; at most `ONE_TIME_TOKENS_MAX`. */
  readonly once: readonly OneTimeSecret[]
  /** Earlier data keys that may still be needed to decrypt something. */
  readonly formerDataKeys: readonly Uint8Array[]
  /** Encrypts the managers' node keys while autolock is on (`unlock-key.ts`). */
  readonly unlockKey?: Uint8Array | undefined
}

export function newDataKey(random: Random): Uint8Array {
  return random.bytes(DATA_KEY_BYTES)
}

/**
 * Identifies a data key without revealing it, so that the key used for a ciphertext can be
 * recorded.
 */
export function dataKeyFingerprint(dataKey: Uint8Array): string {
  return createHmac('sha256', dataKey)
    .update('skein data key')
    .digest('hex')
    .slice(0, FINGERPRINT_DIGITS)
}

/** Returns undefined if the node does not have a data key. @throws STORAGE_CORRUPT, INTERNAL */
export function readDataKey(path: string): Promise<Uint8Array | undefined> {
  return readKeyFile(path, DATA_KEY_BYTES)
}

/** Writes the data key durably to `path` with mode 0600. @throws STORAGE_FULL, INTERNAL */
export function writeDataKey(path: string, dataKey: Uint8Array): Promise<void> {
  assert(dataKey.length === DATA_KEY_BYTES, `a data key has ${DATA_KEY_BYTES} bytes`)
  return writeFileDurably(path, dataKey)
}

/** Encrypts `plaintext` for `purpose`. */
export function seal(
  components: { readonly random: Random },
  dataKey: Uint8Array,
  purpose: string,
  plaintext: Uint8Array,
): Uint8Array {
  const nonce = components.random.bytes(NONCE_BYTES)
  const cipher = createCipheriv(CIPHER, dataKey, nonce)
  cipher.setAAD(additionalData(purpose))
  const parts = [cipher.update(plaintext), cipher.final()]
  return new Uint8Array(
    Buffer.concat([Uint8Array.of(VERSION), nonce, ...parts, cipher.getAuthTag()]),
  )
}

/** Reverses {@link seal}. @throws STORAGE_CORRUPT for a wrong key or purpose, or modified data */
export function unseal(dataKey: Uint8Array, purpose: string, ciphertext: Uint8Array): Uint8Array {
  if (ciphertext.length < SEALING_OVERHEAD_BYTES) throw corrupt(purpose, 'too short')
  if (ciphertext[0] !== VERSION) throw corrupt(purpose, `unknown version ${ciphertext[0]}`)
  const decipher = createDecipheriv(CIPHER, dataKey, ciphertext.subarray(1, 1 + NONCE_BYTES))
  decipher.setAAD(additionalData(purpose))
  decipher.setAuthTag(ciphertext.subarray(-TAG_BYTES))
  try {
    const parts = decipher.update(ciphertext.subarray(1 + NONCE_BYTES, -TAG_BYTES))
    return new Uint8Array(Buffer.concat([parts, decipher.final()]))
  } catch (error) {
    throw corrupt(purpose, 'the key is wrong or the data was modified', error)
  }
}

/** Encrypts the cluster's secrets for storage in the log. */
export function sealClusterSecrets(
  components: { readonly random: Random },
  dataKey: Uint8Array,
  secrets: ClusterSecrets,
): Uint8Array {
  return seal(components, dataKey, CLUSTER_SECRETS, encode(secrets))
}

/** Reverses {@link sealClusterSecrets}. @throws STORAGE_CORRUPT */
export function unsealClusterSecrets(dataKey: Uint8Array, ciphertext: Uint8Array): ClusterSecrets {
  const value: unknown = decode(unseal(dataKey, CLUSTER_SECRETS, ciphertext))
  const once = isRecord(value) ? decodeOneTimeSecrets(value['once']) : undefined
  const formerKeys = isRecord(value) ? decodeKeys(value['formerDataKeys']) : undefined
  if (
    !isRecord(value) ||
    once === undefined ||
    formerKeys === undefined ||
    !(value['rootPrivateKey'] instanceof Uint8Array) ||
    typeof value['workerSecret'] !== 'string' ||
    typeof value['managerSecret'] !== 'string'
  ) {
    throw corrupt(CLUSTER_SECRETS, 'malformed')
  }
  const { unlockKey } = value
  return {
    rootPrivateKey: Uint8Array.from(value['rootPrivateKey']),
    workerSecret: value['workerSecret'],
    managerSecret: value['managerSecret'],
    once,
    formerDataKeys: formerKeys.map((key) => Uint8Array.from(key)),
    ...(unlockKey instanceof Uint8Array ? { unlockKey: Uint8Array.from(unlockKey) } : {}),
  }
}

/** Returns undefined if the value is malformed. */
function decodeKeys(value: unknown): readonly Uint8Array[] | undefined {
  // Cluster secrets written by release 0.1.0 do not have this list.
  if (value === undefined) return []
  if (!Array.isArray(value)) return undefined
  const keys = value.filter((key) => key instanceof Uint8Array)
  return keys.length === value.length ? keys : undefined
}

function additionalData(purpose: string): Uint8Array {
  return Buffer.concat([Uint8Array.of(VERSION), Buffer.from(purpose, 'utf8')])
}

function corrupt(purpose: string, reason: string, cause?: unknown): SwarmError {
  return new SwarmError('STORAGE_CORRUPT', `sealed ${purpose}: ${reason}`, { cause })
}
