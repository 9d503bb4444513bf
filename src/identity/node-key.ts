/**
 * The node's identity: one Ed25519 key, made once, kept as a 32-byte seed on disk. Node id and peer
 * id follow from it, so a node that keeps its data directory is the same node for ever.
 */
import { writeFileDurably } from '../base/durable-file.ts'
import { SwarmError } from '../base/errors.ts'
import type { Random } from '../base/random.ts'
import { ED25519_KEY_BYTES, signingKey, type SigningKey } from './ed25519.ts'
import { readPrivateFile } from './key-file.ts'
import { nodeIdOf, peerIdOf } from './peer-id.ts'
import { SEALING_BYTES, openSealed, seal } from './sealing.ts'

const PURPOSE = 'skein node key'

/** The key pair with the names that follow from it. */
export interface NodeKey extends SigningKey {
  /** 25 base-36 digits. */
  readonly nodeId: string
  /** `12D3Koo…`. */
  readonly peerId: string
}

/** The identity that grows from `seed` (32 bytes). */
export function nodeKey(seed: Uint8Array): NodeKey {
  const key = signingKey(seed)
  return { ...key, nodeId: nodeIdOf(key.publicKey), peerId: peerIdOf(key.publicKey) }
}

/** Where a node's key lies, and what may open it. */
interface NodeKeyPlace {
  readonly path: string
  /** Held by people; a manager's key may be sealed under it (`cluster/keys/key-lock.ts`). */
  readonly unlockKey?: Uint8Array | undefined
}

/**
 * Reads the node's key, or makes and stores it when there is none.
 * @throws LOCKED it is sealed, and not under `unlockKey`; STORAGE_CORRUPT, STORAGE_FULL, INTERNAL
 */
export async function loadOrCreateNodeKey(place: NodeKeyPlace, random: Random): Promise<NodeKey> {
  const stored = await readPrivateFile(place.path)
  if (stored !== undefined) return nodeKey(openSeed(place, stored))
  const seed = random.bytes(ED25519_KEY_BYTES)
  await writeFileDurably(place.path, seed)
  return nodeKey(seed)
}

/** Stores the key, sealed if there is an unlock key. @throws STORAGE_FULL, INTERNAL */
export async function storeNodeKey(
  components: { readonly random: Random },
  { path, unlockKey }: NodeKeyPlace,
  seed: Uint8Array,
): Promise<void> {
  const content = unlockKey === undefined ? seed : seal(components, unlockKey, PURPOSE, seed)
  await writeFileDurably(path, content)
}

function openSeed({ path, unlockKey }: NodeKeyPlace, stored: Uint8Array): Uint8Array {
  if (stored.length === ED25519_KEY_BYTES) return stored
  if (stored.length !== ED25519_KEY_BYTES + SEALING_BYTES) {
    const message = `key file ${path}: must have ${ED25519_KEY_BYTES} bytes, not ${stored.length}`
    throw new SwarmError('STORAGE_CORRUPT', message)
  }
  if (unlockKey === undefined) throw new SwarmError('LOCKED', 'swarm: this manager is locked')
  try {
    return openSealed(unlockKey, PURPOSE, stored)
  } catch (cause) {
    const message = 'swarm could not be unlocked: invalid key provided'
    throw new SwarmError('LOCKED', message, { cause })
  }
}
