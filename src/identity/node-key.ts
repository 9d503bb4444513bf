/**
 * A node's identity is one Ed25519 key, generated once and stored as a 32-byte seed. The node ID
 * and peer ID are derived from it, so a node keeps its identity for as long as it keeps its data
 * directory.
 */
import { writeFileDurably } from '../base/durable-file.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Random } from '../base/random.ts'
import { ED25519_KEY_BYTES, signingKey, type SigningKey } from './ed25519.ts'
import { erasingOldContent, readPrivateFile } from './key-file.ts'
import { nodeIdOf, peerIdOf } from './peer-id.ts'
import { SEALING_OVERHEAD_BYTES, unseal, seal } from './sealing.ts'

const PURPOSE = 'skein node key'

/** A key pair with the IDs derived from it. */
export interface NodeKey extends SigningKey {
  /** 25 base-36 digits. */
  readonly nodeId: string
  /** `12D3Koo…`. */
  readonly peerId: string
}

/** Derives a node's identity from a 32-byte seed. */
export function nodeKey(seed: Uint8Array): NodeKey {
  const key = signingKey(seed)
  return { ...key, nodeId: nodeIdOf(key.publicKey), peerId: peerIdOf(key.publicKey) }
}

interface NodeKeyFile {
  readonly path: string
  /**
   * The operator's unlock key. If it is set, the manager's node key is stored encrypted with it
   * (`cluster/keys/key-lock.ts`).
   */
  readonly unlockKey?: Uint8Array | undefined
}

/**
 * Reads the node's key, or generates and stores one if the file does not exist.
 * @throws LOCKED if the key is encrypted and `unlockKey` is missing or wrong
 * @throws STORAGE_CORRUPT, STORAGE_FULL, INTERNAL
 */
export async function loadOrCreateNodeKey(file: NodeKeyFile, random: Random): Promise<NodeKey> {
  const stored = await readPrivateFile(file.path)
  if (stored !== undefined) return nodeKey(decryptSeed(file, stored))
  const seed = random.bytes(ED25519_KEY_BYTES)
  await writeFileDurably(file.path, seed)
  return nodeKey(seed)
}

/** Stores the key, encrypted if there is an unlock key. @throws STORAGE_FULL, INTERNAL */
export async function storeNodeKey(
  components: { readonly random: Random },
  { path, unlockKey }: NodeKeyFile,
  seed: Uint8Array,
): Promise<void> {
  const content = unlockKey === undefined ? seed : seal(components, unlockKey, PURPOSE, seed)
  await erasingOldContent(path, () => writeFileDurably(path, content))
}

/**
 * Returns a function that tests whether an unlock key decrypts the key file, or undefined if the
 * file is not encrypted. @throws INTERNAL
 */
export async function readUnlockKeyTest(
  path: string,
): Promise<((unlockKey: Uint8Array) => boolean) | undefined> {
  const stored = await readPrivateFile(path)
  if (stored?.length !== ED25519_KEY_BYTES + SEALING_OVERHEAD_BYTES) return undefined
  return (unlockKey) => {
    try {
      decryptSeed({ path, unlockKey }, stored)
      return true
    } catch (error) {
      if (isSwarmError(error, 'LOCKED')) return false
      throw error
    }
  }
}

function decryptSeed({ path, unlockKey }: NodeKeyFile, stored: Uint8Array): Uint8Array {
  if (stored.length === ED25519_KEY_BYTES) return stored
  if (stored.length !== ED25519_KEY_BYTES + SEALING_OVERHEAD_BYTES) {
    const message = `key file ${path}: expected ${ED25519_KEY_BYTES} bytes, found ${stored.length}`
    throw new SwarmError('STORAGE_CORRUPT', message)
  }
  if (unlockKey === undefined) throw new SwarmError('LOCKED', 'swarm: this manager is locked')
  try {
    return unseal(unlockKey, PURPOSE, stored)
  } catch (cause) {
    const message = 'swarm could not be unlocked: invalid key provided'
    throw new SwarmError('LOCKED', message, { cause })
  }
}
