/**
 * A test fixture with the image stores of several nodes in one swarm. Only the network and Raft are
 * faked.
 */
import { systemClock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ImageStore } from '../../image/image-store.ts'
import { dockerArchive, buildTar, temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { PeerNetwork } from '../../image/testing/peer-network.ts'
import { load, open } from '../../image/testing/store-helpers.ts'
import { requiredFormat } from '../../store/features.ts'
import { LATEST_FORMAT, formatOf } from '../../store/format.ts'
import { Store } from '../../store/store.ts'
import { clusterDraft, nodeDraft, transactionOf, writeTo } from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import { SwarmImageNames } from '../images/image-names.ts'
import { StorePullRules } from '../images/pull-rules.ts'
import { RequiredImages } from '../images/required-images.ts'

/** Builds an image archive whose digest depends on `content`. */
export function buildImageArchive(content: string, ...names: readonly string[]): Buffer {
  return dockerArchive(names, [buildTar([{ path: 'file', content }])])
}

/** All nodes share one store replica. They differ only in their roles and their loaded images. */
export class ImageTestCluster implements AsyncDisposable {
  readonly store = new Store()
  readonly #network = new PeerNetwork()
  readonly #directory: string
  readonly #closing: AsyncDisposableStack
  leader: string | undefined = 'm1'

  private constructor(directory: string, closing: AsyncDisposableStack) {
    this.#directory = directory
    this.#closing = closing
  }

  static async create(format: number = LATEST_FORMAT): Promise<ImageTestCluster> {
    const closing = new AsyncDisposableStack()
    const { path } = closing.use(await temporaryDirectory())
    const cluster = new ImageTestCluster(path, closing)
    writeTo(cluster.store, { type: 'create', table: 'cluster', object: clusterDraft({ format }) })
    return cluster
  }

  readonly proposer: Proposer = {
    propose: (actions, { origin } = {}) => {
      if (this.leader === undefined) return Promise.reject(new SwarmError('NO_LEADER', 'none'))
      const index = this.store.index + 1
      const transaction = { ...transactionOf(`r${index}`, actions), origin }
      const format = Math.max(formatOf(this.store), requiredFormat('auditEvents'))
      const result = this.store.applyTransaction(transaction, index, format)
      if (result.ok) return Promise.resolve(result)
      return Promise.reject(new SwarmError(result.code, result.message))
    },
  }

  /**
   * Opens the image store of a node, which is a manager if its ID starts with `m`. The node uses
   * `replica` to authorise requests from peers. The `loaded` archives are loaded before it joins.
   */
  async node(
    id: string,
    { replica = this.store, loaded = [] as readonly Uint8Array[] } = {},
  ): Promise<ImageStore> {
    const Role = id.startsWith('m') ? 'manager' : 'worker'
    const spec = { Role, Availability: 'active' } as const
    writeTo(this.store, { type: 'create', table: 'nodes', object: nodeDraft(id, { spec }) })
    const names = new SwarmImageNames({ clock: systemClock })
    const raft = { leader: undefined, read: () => Promise.reject(new SwarmError('NO_LEADER', '')) }
    const access = new RequiredImages({
      clock: systemClock,
      swarm: () => ({ member: { nodeId: id, store: replica, raft }, attachment: undefined }),
      standaloneContainers: () => undefined,
    })
    const pullRules = new StorePullRules(() => names.store)
    const peers = this.#network.node(id)
    const images = await open(`${this.#directory}/${id}`, peers, { names, access, pullRules })
    this.#closing.use(images)
    for (const tar of loaded) await load(images, tar)
    if (loaded.length > 0) names.onNotInSwarm()
    const { store, proposer } = this
    const loops = testLoops({ store, clock: systemClock }, id)
    names.attach({ nodeId: id, store, proposer, loops, raft: this }, images)
    this.#closing.defer(() => names.detach())
    await names.publish()
    return images
  }

  /** Writes directly to the store, as a user or the leader would. */
  write(...actions: readonly Action[]): void {
    writeTo(this.store, ...actions)
  }

  setRole(id: string, Role: 'manager' | 'worker'): void {
    const node = this.store.get('nodes', id)
    if (node === undefined) throw new Error(`no node ${id}`)
    const { meta, ...draft } = node
    const object = { ...draft, spec: { ...draft.spec, Role } }
    this.write({ type: 'update', table: 'nodes', object, version: meta.version })
  }

  raiseFormat(): void {
    const cluster = this.store.cluster()
    const version = cluster?.meta.version ?? 0
    this.write({ type: 'update', table: 'cluster', object: clusterDraft(), version })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#closing.disposeAsync()
  }
}
