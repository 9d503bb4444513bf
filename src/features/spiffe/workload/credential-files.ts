/**
 * Stores this node's X.509 identities, one file each. They are encrypted for the node's own key, so
 * autolock protects them on a manager, and they are useless once the node has left.
 */
import { existsSync } from 'node:fs'
import { readdir, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { decode, encode } from 'msgpackr'
import { writeFileDurably } from '../../../base/durable-file.ts'
import type { Random } from '../../../base/random.ts'
import type { ClusterKeys } from '../../../cluster/keys/cluster-keys.ts'
import { makeDirectoryDurably, removeDurably } from '../../../host/files/durable-directory.ts'
import { readPrivateFile } from '../../../identity/key-file.ts'
import { sealForNode } from '../../../identity/node-encryption.ts'
import type { TrustBundle } from '../trust-bundle.ts'

/** An X.509 identity, with everything that a task needs to use it. */
export interface Svid {
  readonly spiffeId: string
  /** DER-encoded. */
  readonly certificate: Uint8Array
  /** DER-encoded PKCS #8. */
  readonly privateKey: Uint8Array
  readonly bundle: TrustBundle
  /** The store's index when `bundle` was read. After a power cut, the replica may be older. */
  readonly bundleIndex: number
}

interface Components {
  readonly keys: Pick<ClusterKeys, 'unsealOwn'>
  readonly random: Random
}

interface Options {
  readonly directory: string
  readonly peerId: string
}

export class CredentialFiles {
  readonly #components: Components
  readonly #options: Options

  constructor(components: Components, options: Options) {
    this.#components = components
    this.#options = options
  }

  /** @throws STORAGE_CORRUPT */
  async read(name: string): Promise<Svid | undefined> {
    const sealed = await readPrivateFile(join(this.#options.directory, name))
    // The cast is safe because the ciphertext is authenticated.
    return sealed && (decode(this.#components.keys.unsealOwn(purposeOf(name), sealed)) as Svid)
  }

  /** @throws STORAGE_FULL, INTERNAL */
  async write(name: string, svid: Svid): Promise<void> {
    const { directory, peerId } = this.#options
    const sealed = sealForNode(this.#components, peerId, purposeOf(name), encode(svid))
    await makeDirectoryDurably(directory, 0o700)
    await writeFileDurably(join(directory, name), sealed)
  }

  /** Deletes all other files, and the directory if no name is left. */
  async keepOnly(names: readonly string[]): Promise<void> {
    const { directory } = this.#options
    if (!existsSync(directory)) return
    for (const file of await readdir(directory)) {
      // A file that is being written has a temporary name that contains its own.
      if (!names.some((name) => file.includes(name))) await removeDurably(join(directory, file))
    }
    if (names.length === 0) await rmdir(directory)
  }
}

function purposeOf(name: string): string {
  return `skein workload identity ${name}`
}
