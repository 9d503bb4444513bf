/**
 * This node's access to the cluster's keys. The root key and the join secrets are stored in the
 * replicated cluster object, sealed under the data key. The keys that encrypt sealed values
 * (`tables/keys.ts`) are also sealed under the data key. The log holds a copy of the data key for
 * each manager (`tables/manager-keys.ts`), which only that node can decrypt. When a node stops
 * being a manager, the others get a new data key (`rotateDataKey`).
 *
 * A manager whose copy is not in the log yet reads the data key from a file
 * (`upgrade/data-key-file.ts`).
 */
import { SwarmError } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { encryptBackup } from '../../identity/backup-encryption.ts'
import { issueCertificate } from '../../identity/certificate.ts'
import { newClusterRoot } from '../../identity/cluster-root.ts'
import { signingKey, type SigningKey } from '../../identity/ed25519.ts'
import { formatJoinToken, newJoinSecret } from '../../identity/join-token.ts'
import {
  withOneTimeSecret,
  withUsedOneTimeSecret,
  withoutUnusedSecrets,
  type OneTimeSecret,
} from '../../identity/one-time-secrets.ts'
import { unsealForNode, sealForNode } from '../../identity/node-encryption.ts'
import type { NodeKey } from '../../identity/node-key.ts'
import { withSuccessor } from '../../identity/root-succession.ts'
import {
  dataKeyFingerprint,
  newDataKey,
  unsealClusterSecrets,
  unseal,
  seal,
  sealClusterSecrets,
  type ClusterSecrets,
} from '../../identity/sealing.ts'
import { formatUnlockKey } from '../../identity/unlock-key.ts'
import { DataKeyFile } from '../upgrade/data-key-file.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import { features } from '../../store/features.ts'
import type { SealedKey } from '../../store/tables/keys.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { putAction, type Action, type UpdateAction } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

const DATA_KEY_PURPOSE = 'skein data key'

/** A new cluster's keys, before its cluster object exists. */
export interface NewClusterKeys {
  readonly rootPublicKey: Uint8Array
  readonly sealedSecrets: Uint8Array
  /** The first manager's certificate, so that it can admit nodes immediately. */
  readonly certificate: Uint8Array
  /** The first manager's row of `managerKeys`. */
  readonly dataKey: Uint8Array
}

/** Which join secrets to replace. */
interface Rotation {
  readonly worker: boolean
  readonly manager: boolean
}

const BOTH_ROLES: Rotation = { worker: true, manager: true }

/** Options for a rotation of the data key. */
interface DataKeyRotation {
  /** Nodes that stop being managers in the same transaction. They must not get the new key. */
  readonly without?: readonly string[]
  /**
   * Also replaces the root key and all certificates. Join tokens change too, because they contain
   * the root key's digest.
   */
  readonly root?: boolean
  /** Also replaces the secrets of all join tokens. */
  readonly tokens?: boolean
}

/** Reads and updates the sealed cluster secrets, provided that this node holds the data key. */
export class ClusterKeys {
  readonly file: DataKeyFile
  readonly #random: Random
  readonly #self: Pick<NodeKey, 'nodeId' | 'seed'>
  /** Cache of this node's `managerKeys` ciphertext and the data key decrypted from it. */
  #cachedDataKey: { readonly box: Uint8Array; readonly dataKey: Uint8Array } | undefined
  #cachedFingerprint: { readonly dataKey: Uint8Array; readonly text: string } | undefined
  #cachedSecrets: { readonly version: number; readonly secrets: ClusterSecrets } | undefined

  private constructor(
    file: DataKeyFile,
    components: { readonly random: Random; readonly self: Pick<NodeKey, 'nodeId' | 'seed'> },
  ) {
    this.file = file
    this.#random = components.random
    this.#self = components.self
    file.onRemove(() => (this.#cachedSecrets = undefined))
  }

  /** Loads the keys in `directory` for the node `self`. @throws STORAGE_CORRUPT */
  static async open(
    directory: string,
    components: { readonly random: Random; readonly self: Pick<NodeKey, 'nodeId' | 'seed'> },
  ): Promise<ClusterKeys> {
    return new ClusterKeys(await DataKeyFile.open(directory), components)
  }

  /** Returns the current data key, or undefined if this node has none. @throws STORAGE_CORRUPT */
  dataKey(store: Pick<StoreView, 'get'>): Uint8Array | undefined {
    const node = store.get('nodes', this.#self.nodeId)
    if (node?.spec.Role === 'worker') return undefined
    const box = store.get('managerKeys', this.#self.nodeId)?.box
    if (box === undefined) return this.file.key
    if (this.#cachedDataKey?.box !== box) {
      this.#cachedDataKey = { box, dataKey: unsealForNode(this.#self.seed, DATA_KEY_PURPOSE, box) }
    }
    return this.#cachedDataKey.dataKey
  }

  /** Decrypts a value that was sealed for this node. @throws STORAGE_CORRUPT */
  unsealOwn(purpose: string, box: Uint8Array): Uint8Array {
    return unsealForNode(this.#self.seed, purpose, box)
  }

  /** Encrypts `content` with a new key, which the user must keep. */
  sealBackup(content: Uint8Array): { readonly key: string; readonly ciphertext: Uint8Array } {
    return encryptBackup({ random: this.#random }, content)
  }

  /** Generates the root key, join secrets and data key of a new cluster, and saves the data key. */
  async create(peerId: string): Promise<NewClusterKeys> {
    const seed = this.#random.bytes(32)
    const secrets = {
      rootPrivateKey: seed,
      workerSecret: newJoinSecret(this.#random),
      managerSecret: newJoinSecret(this.#random),
      once: [],
      formerDataKeys: [],
    }
    const dataKey = newDataKey(this.#random)
    await this.file.write(dataKey)
    const components = { random: this.#random }
    const root = signingKey(seed)
    return {
      rootPublicKey: root.publicKey,
      certificate: issueCertificate(root, { peerId, role: 'manager', serial: 0 }),
      sealedSecrets: sealClusterSecrets(components, dataKey, secrets),
      dataKey: sealForNode(components, peerId, DATA_KEY_PURPOSE, dataKey),
    }
  }

  /** @throws NOT_MANAGER without the data key; STORAGE_CORRUPT if decryption fails */
  secrets(store: StoreView): ClusterSecrets {
    const cluster = currentCluster(store)
    if (this.#cachedSecrets?.version === cluster.meta.version) return this.#cachedSecrets.secrets
    const secrets = unsealClusterSecrets(this.#expectDataKey(store), cluster.sealedSecrets)
    this.#cachedSecrets = { version: cluster.meta.version, secrets }
    return secrets
  }

  #expectDataKey(store: StoreView): Uint8Array {
    const dataKey = this.dataKey(store)
    if (dataKey !== undefined) return dataKey
    throw new SwarmError('NOT_MANAGER', 'cluster secrets: this node does not hold the data key')
  }

  /**
   * Returns the action that gives a manager the data key, or an empty list if the swarm lacks the
   * `managerKeys` feature. @throws NOT_MANAGER
   */
  grantDataKey(store: StoreView, node: Pick<Node, 'id' | 'peerId'>): readonly Action[] {
    return features(store).managerKeys
      ? [this.#dataKeyAction(store, node, this.#expectDataKey(store))]
      : []
  }

  #dataKeyAction(
    store: StoreView,
    { id, peerId }: Pick<Node, 'id' | 'peerId'>,
    dataKey: Uint8Array,
  ): Action {
    const box = sealForNode({ random: this.#random }, peerId, DATA_KEY_PURPOSE, dataKey)
    return putAction('managerKeys', { id, box }, store.get('managerKeys', id))
  }

  /** Seals `key` for storage in the `keys` table. @throws NOT_MANAGER */
  sealKey(store: StoreView, purpose: string, key: Uint8Array): Pick<SealedKey, 'box' | 'under'> {
    const dataKey = this.#expectDataKey(store)
    const box = seal({ random: this.#random }, dataKey, purpose, key)
    return { box, under: this.#fingerprint(dataKey) }
  }

  /**
   * Reverses `sealKey`. Returns undefined on a node without the data key. @throws STORAGE_CORRUPT
   */
  unsealKey(
    store: StoreView,
    purpose: string,
    { box, under }: Pick<SealedKey, 'box' | 'under'>,
  ): Uint8Array | undefined {
    const current = this.dataKey(store)
    if (current === undefined) return undefined
    if (this.#fingerprint(current) === under) return unseal(current, purpose, box)
    const former = this.secrets(store).formerDataKeys.find(
      (key) => dataKeyFingerprint(key) === under,
    )
    return former === undefined ? undefined : unseal(former, purpose, box)
  }

  /** Whether a key is sealed under the current data key. */
  isCurrent(store: StoreView, { under }: Pick<SealedKey, 'under'>): boolean {
    return this.#fingerprint(this.#expectDataKey(store)) === under
  }

  #fingerprint(dataKey: Uint8Array): string {
    if (this.#cachedFingerprint?.dataKey !== dataKey) {
      this.#cachedFingerprint = { dataKey, text: dataKeyFingerprint(dataKey) }
    }
    return this.#cachedFingerprint.text
  }

  /**
   * Returns the actions that give all managers a new data key and replace whatever else `options`
   * selects. Values under the old data key are resealed gradually (`resealing.ts`). @throws
   * NOT_MANAGER
   */
  rotateDataKey(store: StoreView, options: DataKeyRotation = {}): readonly Action[] {
    const random = this.#random
    const dataKey = newDataKey(random)
    const secrets = this.secrets(store)
    const formerDataKeys = [this.#expectDataKey(store), ...secrets.formerDataKeys]
    const root = options.root === true ? newClusterRoot(random) : undefined
    const tokens = options.tokens === true ? this.#newTokens(secrets, BOTH_ROLES) : {}
    const rootPrivateKey = root?.seed ?? secrets.rootPrivateKey
    const { without = [] } = options
    const managers = store.list('nodes').filter(({ id, spec }) => {
      return spec.Role === 'manager' && !without.includes(id)
    })
    const former = without.filter((id) => store.get('managerKeys', id) !== undefined)
    return [
      ...former.map((id): Action => ({ type: 'remove', table: 'managerKeys', id })),
      this.#updateSecrets(store, () => ({ ...tokens, rootPrivateKey, formerDataKeys }), {
        dataKey,
        ...(root === undefined ? {} : { more: this.#rootSuccessionFields(store, root) }),
      }),
      ...managers.map((node) => this.#dataKeyAction(store, node, dataKey)),
      ...(root === undefined ? [] : managers.map((node) => certificateAction(store, root, node))),
    ]
  }

  #rootSuccessionFields(store: StoreView, next: SigningKey): Partial<Cluster> {
    const { rootSuccessions = [] } = currentCluster(store)
    const root = signingKey(this.secrets(store).rootPrivateKey)
    return {
      rootPublicKey: next.publicKey,
      rootSuccessions: withSuccessor(rootSuccessions, root, next.publicKey),
    }
  }

  /** Returns the action that drops former data keys once they are unused. @throws NOT_MANAGER */
  dropFormerDataKeys(store: StoreView): UpdateAction {
    return this.#updateSecrets(store, () => ({ formerDataKeys: [] }))
  }

  /** Returns both join tokens. @throws NOT_MANAGER */
  tokens(store: StoreView): { readonly worker: string; readonly manager: string } {
    const { rootPublicKey } = currentCluster(store)
    const { workerSecret, managerSecret } = this.secrets(store)
    return {
      worker: formatJoinToken(rootPublicKey, workerSecret),
      manager: formatJoinToken(rootPublicKey, managerSecret),
    }
  }

  /**
   * Returns the actions that enable a node to act as a manager: they give it a certificate signed
   * by the root key, and the data key. @throws NOT_MANAGER
   */
  certify(store: StoreView, node: Node): readonly Action[] {
    const root = signingKey(this.secrets(store).rootPrivateKey)
    return [certificateAction(store, root, node), ...this.grantDataKey(store, node)]
  }

  /** Generates a one-time token. It is not valid until {@link addOneTimeToken} has been applied. */
  newOneTimeToken(store: StoreView): { readonly secret: string; readonly token: string } {
    const secret = newJoinSecret(this.#random)
    return { secret, token: formatJoinToken(currentCluster(store).rootPublicKey, secret) }
  }

  /**
   * Returns the action that adds a one-time secret.
   * @throws NOT_MANAGER; RESOURCE_EXHAUSTED if there are too many
   */
  addOneTimeToken(store: StoreView, added: Pick<OneTimeSecret, 'role' | 'secret'>): UpdateAction {
    return this.#updateSecrets(store, ({ once }) => ({ once: withOneTimeSecret(once, added) }))
  }

  /**
   * Returns the action that consumes a one-time secret.
   * @throws NOT_MANAGER; UNAUTHENTICATED if it was already used or was revoked
   */
  useOneTimeToken(store: StoreView, secret: string, peerId: string): UpdateAction {
    return this.#updateSecrets(store, ({ once }) => ({
      once: withUsedOneTimeSecret(once, secret, peerId),
    }))
  }

  /**
   * Returns the action that replaces join secrets and revokes unused one-time secrets. @throws
   * NOT_MANAGER
   */
  rotateTokens(store: StoreView, which: Rotation): UpdateAction {
    return this.#updateSecrets(store, (secrets) => this.#newTokens(secrets, which))
  }

  #newTokens({ once }: ClusterSecrets, which: Rotation): Partial<ClusterSecrets> {
    return {
      ...(which.worker ? { workerSecret: newJoinSecret(this.#random) } : {}),
      ...(which.manager ? { managerSecret: newJoinSecret(this.#random) } : {}),
      once: withoutUnusedSecrets(once, which),
    }
  }

  /** Returns the unlock key as users see it, or '' if there is none. @throws NOT_MANAGER */
  unlockKey(store: StoreView): string {
    const { unlockKey } = this.secrets(store)
    return unlockKey === undefined ? '' : formatUnlockKey(unlockKey)
  }

  /**
   * Returns the action that generates an unlock key, or removes it if autolock is off. @throws
   * NOT_MANAGER
   */
  newUnlockKey(store: StoreView): UpdateAction {
    const isAutolockOn = currentCluster(store).spec.EncryptionConfig?.AutoLockManagers === true
    const unlockKey = isAutolockOn ? newDataKey(this.#random) : undefined
    return this.#updateSecrets(store, () => ({ unlockKey }))
  }

  /**
   * Returns the action that applies `change` to the cluster secrets. The action fails with
   * OUT_OF_SEQUENCE if the cluster object changes before it is applied.
   */
  #updateSecrets(
    store: StoreView,
    change: (secrets: ClusterSecrets) => Partial<ClusterSecrets>,
    {
      dataKey = this.#expectDataKey(store),
      more = {},
    }: { readonly dataKey?: Uint8Array; readonly more?: Partial<Cluster> } = {},
  ): UpdateAction {
    const { meta, ...cluster } = currentCluster(store)
    const secrets = this.secrets(store)
    const sealedSecrets = sealClusterSecrets({ random: this.#random }, dataKey, {
      ...secrets,
      ...change(secrets),
    })
    const object = { ...cluster, ...more, sealedSecrets }
    return { type: 'update', table: 'cluster', object, version: meta.version }
  }
}

/** Returns the action that gives a manager a certificate signed by the root key. */
function certificateAction(
  store: StoreView,
  root: SigningKey,
  { meta, ...node }: Node,
): UpdateAction {
  const { peerId } = node
  const certificate = issueCertificate(root, { peerId, role: 'manager', serial: store.index })
  return { type: 'update', table: 'nodes', object: { ...node, certificate }, version: meta.version }
}

/** Returns the cluster object. @throws UNAVAILABLE if this member has not caught up yet */
export function currentCluster(store: StoreView): Cluster {
  const cluster = store.cluster()
  if (cluster === undefined) {
    throw new SwarmError('UNAVAILABLE', 'swarm: this node has not caught up with the cluster yet')
  }
  return cluster
}
