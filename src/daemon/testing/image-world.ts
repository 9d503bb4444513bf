/**
 * Image stores of several nodes in one swarm, for tests: real but for the network and Raft. Not
 * used by the product.
 */
import { systemClock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import type { ImageStore } from '../../image/image-store.ts'
import { dockerArchive, tarOf, temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { PeerNetwork } from '../../image/testing/peer-network.ts'
import { load, open } from '../../image/testing/store-steps.ts'
import { requiredFormat } from '../../store/features.ts'
import { Store } from '../../store/store.ts'
import { clusterDraft, nodeDraft, transactionOf, writeTo } from '../../store/testing/fixtures.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import { SwarmImageNames } from '../adapters/image/image-names.ts'
import { RequiredImages } from '../adapters/image/required-images.ts'

/** An archive of an image that differs from those with other contents. */
export function imageOf(content: string, ...names: readonly string[]): Buffer {
  return dockerArchive(names, [tarOf([{ path: 'file', content }])])
}

/** One replica stands for all: nodes differ in what is loaded on them, and in their roles. */
export class ImageWorld implements AsyncDisposable {
  readonly store = new Store()
  readonly #network = new PeerNetwork()
  readonly #directory: string
  readonly #closing: AsyncDisposableStack
  leader: string | undefined = 'm1'

  private constructor(directory: string, closing: AsyncDisposableStack) {
    this.#directory = directory
    this.#closing = closing
  }

  static async make(format: number): Promise<ImageWorld> {
    const closing = new AsyncDisposableStack()
    const { path } = closing.use(await temporaryDirectory())
    const world = new ImageWorld(path, closing)
    const raised = format === 1 ? {} : { format }
    writeTo(world.store, { type: 'create', table: 'cluster', object: clusterDraft(raised) })
    return world
  }

  readonly proposer: Proposer = {
    propose: (actions, { origin } = {}) => {
      if (this.leader === undefined) return Promise.reject(new SwarmError('NO_LEADER', 'none'))
      const index = this.store.index + 1
      const transaction = { ...transactionOf(`r${index}`, actions), origin }
      const result = this.store.applyTransaction(transaction, index, requiredFormat('auditEvents'))
      if (result.ok) return Promise.resolve(result)
      return Promise.reject(new SwarmError(result.code, result.message))
    },
  }

  /**
   * Opens a node's images; it is a manager when its id begins with `m`. It serves other nodes by
   * what is in `replica`. Before it joins, the archives `loaded` are loaded there.
   */
  async node(
    id: string,
    { replica = this.store, loaded = [] as readonly Uint8Array[] } = {},
  ): Promise<ImageStore> {
    const Role = id.startsWith('m') ? 'manager' : 'worker'
    const spec = { Role, Availability: 'active' } as const
    writeTo(this.store, { type: 'create', table: 'nodes', object: nodeDraft(id, { spec }) })
    const names = new SwarmImageNames({ clock: systemClock, log: silentLogger })
    const raft = { leader: undefined, read: () => Promise.reject(new SwarmError('NO_LEADER', '')) }
    const access = new RequiredImages({
      clock: systemClock,
      swarm: () => ({ member: { nodeId: id, store: replica, raft }, attachment: undefined }),
      standaloneContainers: () => undefined,
    })
    const peers = this.#network.node(id)
    const images = await open(`${this.#directory}/${id}`, peers, { names, access })
    this.#closing.use(images)
    for (const tar of loaded) await load(images, tar)
    if (loaded.length > 0) names.onOutside()
    names.attach({ nodeId: id, store: this.store, proposer: this.proposer, raft: this }, images)
    this.#closing.defer(() => names.detach())
    await names.publish()
    return images
  }

  /** Writes what users and the leader would. */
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
    this.write({ type: 'update', table: 'cluster', object: clusterDraft({ format: 2 }), version })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#closing.disposeAsync()
  }
}
