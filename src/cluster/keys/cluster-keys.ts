/**
 * The cluster's keys as this node may use them. Root key and join secrets stand in the replicated
 * cluster object, sealed under the data key, and so do the keys of sealed values
 * (`tables/keys.ts`). The data key stands in the log for each manager (`tables/manager-keys.ts`),
 * sealed for that node; nobody else can open it. When somebody ceases to be a manager, the others
 * get a new one (`rekeyed`).
 *
 * A manager that has no such record yet falls back on a file (`upgrade/data-key-file.ts`).
 */
import { SwarmError } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { encryptBackup } from '../../identity/backup-encryption.ts'
import { issueCertificate } from '../../identity/certificate.ts'
import { newClusterRoot } from '../../identity/cluster-root.ts'
import { signingKey } from '../../identity/ed25519.ts'
import type { SigningKey } from '../../identity/ed25519.ts'
import { formatJoinToken, newJoinSecret } from '../../identity/join-token.ts'
import {
  withOneTimeSecret,
  withUsedOneTimeSecret,
  withoutUnused,
} from '../../identity/one-time-secrets.ts'
import type { OneTimeSecret } from '../../identity/one-time-secrets.ts'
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
} from '../../identity/sealing.ts'
import type { ClusterSecrets } from '../../identity/sealing.ts'
import { formatUnlockKey } from '../../identity/unlock-key.ts'
import { DataKeyFile } from '../upgrade/data-key-file.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import { features } from '../../store/features.ts'
import type { SealedKey } from '../../store/tables/keys.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Action, UpdateAction } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

const DATA_KEY_PURPOSE = 'skein data key'

/** A new cluster's keys, before its cluster object exists. */
export interface NewClusterKeys {
  readonly rootPublicKey: Uint8Array
  readonly sealedSecrets: Uint8Array
  /** Certificate of the first manager, so that it admits joiners from its first moment. */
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

/** What becomes new together with the data key. */
interface Renewal {
  /** Nodes that cease to be managers in the same transaction: they must not get it. */
  readonly without?: readonly string[]
  /** The root key, and all certificates with it; join tokens name the root, so they change, too. */
  readonly root?: boolean
  /** The secrets of all join tokens. */
  readonly tokens?: boolean
}

/** Reads and changes what is sealed, while this node holds the data key. */
export class ClusterKeys {
  readonly file: DataKeyFile
  readonly #random: Random
  readonly #self: Pick<NodeKey, 'nodeId' | 'seed'>
  /** What this node's record had last, and what it is. */
  #own: { readonly box: Uint8Array; readonly dataKey: Uint8Array } | undefined
  #opened: { readonly version: number; readonly secrets: ClusterSecrets } | undefined

  private constructor(
    file: DataKeyFile,
    components: { readonly random: Random; readonly self: Pick<NodeKey, 'nodeId' | 'seed'> },
  ) {
    this.file = file
    this.#random = components.random
    this.#self = components.self
    file.onRemove(() => (this.#opened = undefined))
  }

  /** Those in `directory` of the node with the key `self`. @throws STORAGE_CORRUPT */
  static async open(
    directory: string,
    components: { readonly random: Random; readonly self: Pick<NodeKey, 'nodeId' | 'seed'> },
  ): Promise<ClusterKeys> {
    return new ClusterKeys(await DataKeyFile.open(directory), components)
  }

  /** The data key in force; undefined on a node that has none. @throws STORAGE_CORRUPT */
  dataKey(store: Pick<StoreView, 'get'>): Uint8Array | undefined {
    const node = store.get('nodes', this.#self.nodeId)
    if (node?.spec.Role === 'worker') return undefined
    const box = store.get('managerKeys', this.#self.nodeId)?.box
    if (box === undefined) return this.file.key
    if (this.#own?.box !== box) {
      this.#own = { box, dataKey: unsealForNode(this.#self.seed, DATA_KEY_PURPOSE, box) }
    }
    return this.#own.dataKey
  }

  /** What was sealed for this node alone. @throws STORAGE_CORRUPT */
  openOwn(purpose: string, box: Uint8Array): Uint8Array {
    return unsealForNode(this.#self.seed, purpose, box)
  }

  /** `content` under a new key that people keep. */
  sealedBackup(content: Uint8Array): { readonly key: string; readonly box: Uint8Array } {
    return encryptBackup({ random: this.#random }, content)
  }

  /** Makes root key, join secrets and data key of a new cluster, and keeps the data key. */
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

  /** @throws NOT_MANAGER without the data key, STORAGE_CORRUPT when the box does not open */
  secrets(store: StoreView): ClusterSecrets {
    const cluster = currentCluster(store)
    if (this.#opened?.version === cluster.meta.version) return this.#opened.secrets
    const secrets = unsealClusterSecrets(this.#expectDataKey(store), cluster.sealedSecrets)
    this.#opened = { version: cluster.meta.version, secrets }
    return secrets
  }

  #expectDataKey(store: StoreView): Uint8Array {
    const dataKey = this.dataKey(store)
    if (dataKey !== undefined) return dataKey
    throw new SwarmError('NOT_MANAGER', 'cluster secrets: this node does not hold the data key')
  }

  /** The action that gives a manager the data key, if the log holds it. @throws NOT_MANAGER */
  keyed(store: StoreView, node: Pick<Node, 'id' | 'peerId'>): readonly Action[] {
    return features(store).managerKeys ? [this.#keyed(store, node, this.#expectDataKey(store))] : []
  }

  #keyed(
    store: StoreView,
    { id, peerId }: Pick<Node, 'id' | 'peerId'>,
    dataKey: Uint8Array,
  ): Action {
    const box = sealForNode({ random: this.#random }, peerId, DATA_KEY_PURPOSE, dataKey)
    const known = store.get('managerKeys', id)
    const row = { table: 'managerKeys', object: { id, box } } as const
    if (known === undefined) return { type: 'create', ...row }
    return { type: 'update', ...row, version: known.meta.version }
  }

  /** A key as the table of keys has it. @throws NOT_MANAGER */
  sealKey(store: StoreView, purpose: string, key: Uint8Array): Pick<SealedKey, 'box' | 'under'> {
    const dataKey = this.#expectDataKey(store)
    const box = seal({ random: this.#random }, dataKey, purpose, key)
    return { box, under: dataKeyFingerprint(dataKey) }
  }

  /** Reverses `sealKey`; undefined on a node without the data key. @throws STORAGE_CORRUPT */
  openKey(
    store: StoreView,
    purpose: string,
    { box, under }: Pick<SealedKey, 'box' | 'under'>,
  ): Uint8Array | undefined {
    const current = this.dataKey(store)
    if (current === undefined) return undefined
    if (dataKeyFingerprint(current) === under) return unseal(current, purpose, box)
    const former = this.secrets(store).formerDataKeys.find(
      (key) => dataKeyFingerprint(key) === under,
    )
    return former === undefined ? undefined : unseal(former, purpose, box)
  }

  /** Whether a key is sealed under the data key in force. */
  isCurrent(store: StoreView, { under }: Pick<SealedKey, 'under'>): boolean {
    return dataKeyFingerprint(this.#expectDataKey(store)) === under
  }

  /**
   * The actions that give all managers a new data key, and what else `renewal` names. What is
   * sealed under the old data key is sealed anew by and by (`resealing.ts`). @throws NOT_MANAGER
   */
  rekeyed(store: StoreView, renewal: Renewal = {}): readonly Action[] {
    const random = this.#random
    const dataKey = newDataKey(random)
    const secrets = this.secrets(store)
    const formerDataKeys = [this.#expectDataKey(store), ...secrets.formerDataKeys]
    const root = renewal.root === true ? newClusterRoot(random) : undefined
    const tokens = renewal.tokens === true ? this.#newTokens(secrets, BOTH_ROLES) : {}
    const rootPrivateKey = root?.seed ?? secrets.rootPrivateKey
    const { without = [] } = renewal
    const managers = store.list('nodes').filter(({ id, spec }) => {
      return spec.Role === 'manager' && !without.includes(id)
    })
    const former = without.filter((id) => store.get('managerKeys', id) !== undefined)
    return [
      ...former.map((id): Action => ({ type: 'remove', table: 'managerKeys', id })),
      this.#change(store, () => ({ ...tokens, rootPrivateKey, formerDataKeys }), {
        dataKey,
        ...(root === undefined ? {} : { more: this.#succession(store, root) }),
      }),
      ...managers.map((node) => this.#keyed(store, node, dataKey)),
      ...(root === undefined ? [] : managers.map((node) => certifiedBy(store, root, node))),
    ]
  }

  #succession(store: StoreView, next: SigningKey): Partial<Cluster> {
    const { rootSuccessions = [] } = currentCluster(store)
    const root = signingKey(this.secrets(store).rootPrivateKey)
    return {
      rootPublicKey: next.publicKey,
      rootSuccessions: withSuccessor(rootSuccessions, root, next.publicKey),
    }
  }

  /** The action that forgets former data keys: nothing is sealed under them. @throws NOT_MANAGER */
  withoutFormer(store: StoreView): UpdateAction {
    return this.#change(store, () => ({ formerDataKeys: [] }))
  }

  /** Both join tokens. @throws NOT_MANAGER */
  tokens(store: StoreView): { readonly worker: string; readonly manager: string } {
    const { rootPublicKey } = currentCluster(store)
    const { workerSecret, managerSecret } = this.secrets(store)
    return {
      worker: formatJoinToken(rootPublicKey, workerSecret),
      manager: formatJoinToken(rootPublicKey, managerSecret),
    }
  }

  /**
   * The actions that make a node able to act as a manager: a certificate signed by the root key,
   * and the data key. @throws NOT_MANAGER
   */
  certified(store: StoreView, node: Node): readonly Action[] {
    const root = signingKey(this.secrets(store).rootPrivateKey)
    return [certifiedBy(store, root, node), ...this.keyed(store, node)]
  }

  /** A one-time token that is good for nothing until {@link onceMade} has taken effect. */
  newOnceToken(store: StoreView): { readonly secret: string; readonly token: string } {
    const secret = newJoinSecret(this.#random)
    return { secret, token: formatJoinToken(currentCluster(store).rootPublicKey, secret) }
  }

  /** The action that adds a one-time secret. @throws NOT_MANAGER, RESOURCE_EXHAUSTED too many */
  onceMade(store: StoreView, made: Pick<OneTimeSecret, 'role' | 'secret'>): UpdateAction {
    return this.#change(store, ({ once }) => ({ once: withOneTimeSecret(once, made) }))
  }

  /**
   * The action that uses up a one-time secret. @throws NOT_MANAGER, UNAUTHENTICATED used or void
   */
  onceUsed(store: StoreView, secret: string, peerId: string): UpdateAction {
    return this.#change(store, ({ once }) => ({
      once: withUsedOneTimeSecret(once, secret, peerId),
    }))
  }

  /** The action that replaces join secrets and voids unused one-time ones. @throws NOT_MANAGER */
  rotation(store: StoreView, which: Rotation): UpdateAction {
    return this.#change(store, (secrets) => this.#newTokens(secrets, which))
  }

  #newTokens({ once }: ClusterSecrets, which: Rotation): Partial<ClusterSecrets> {
    return {
      ...(which.worker ? { workerSecret: newJoinSecret(this.#random) } : {}),
      ...(which.manager ? { managerSecret: newJoinSecret(this.#random) } : {}),
      once: withoutUnused(once, which),
    }
  }

  /** What unlocks managers, for people; empty when nothing does. @throws NOT_MANAGER */
  unlockKey(store: StoreView): string {
    const { unlockKey } = this.secrets(store)
    return unlockKey === undefined ? '' : formatUnlockKey(unlockKey)
  }

  /** The action that makes an unlock key, or forgets it, as the spec wants. @throws NOT_MANAGER */
  newUnlockKey(store: StoreView): UpdateAction {
    const isLocking = currentCluster(store).spec.EncryptionConfig?.AutoLockManagers === true
    const unlockKey = isLocking ? newDataKey(this.#random) : undefined
    return this.#change(store, () => ({ unlockKey }))
  }

  /** Refused with OUT_OF_SEQUENCE when somebody else changed the cluster object before. */
  #change(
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

/** The action that gives a manager a certificate of the root key. */
function certifiedBy(store: StoreView, root: SigningKey, { meta, ...node }: Node): UpdateAction {
  const { peerId } = node
  const certificate = issueCertificate(root, { peerId, role: 'manager', serial: store.index })
  return { type: 'update', table: 'nodes', object: { ...node, certificate }, version: meta.version }
}

/** The cluster object, which a caught-up member has. @throws UNAVAILABLE */
export function currentCluster(store: StoreView): Cluster {
  const cluster = store.cluster()
  if (cluster === undefined) {
    throw new SwarmError('UNAVAILABLE', 'swarm: this node has not caught up with the cluster yet')
  }
  return cluster
}
