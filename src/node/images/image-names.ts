/**
 * Gives the image store, which opens before this node is in a swarm, access to the swarm's image
 * names. A manager publishes every name assigned locally, including names assigned before the swarm
 * was created, by an older release, or while there was no leader. On a worker, the managers' names
 * take precedence over local names, and keep doing so if the node is later promoted. Every
 * node also reports its local repositories (`pull-rules.ts`).
 *
 * The replicated table is derived from the image store, so nothing is written while the two agree.
 */
import { within } from '../../base/deadline.ts'
import type { Requester } from '../../identity/requester.ts'
import type { Clock } from '../../base/clock.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { isDigest } from '../../image/oci/digest.ts'
import type { ImageStore } from '../../image/image-store.ts'
import type { Tag } from '../../image/storage/tag-table.ts'
import type { ManagedImage, SwarmNames } from '../../image/swarm-interfaces.ts'
import { features } from '../../store/features.ts'
import type { LoopHandle } from '../../store/loops/loop.ts'
import {
  IMAGE_NAMES_MAX,
  imageNameId,
  newestImage,
  tooManyNamesError,
  type ImageName,
} from '../../store/tables/image-names.ts'
import {
  TRANSACTION_ACTIONS_MAX,
  onBehalfOf,
  putAction,
} from '../../store/transactions/transaction.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { repositoryReports } from './pull-rules.ts'

/** The part of a membership that image names depend on. */
type NamesMember = Pick<SwarmMember, 'nodeId' | 'store' | 'loops'> & {
  readonly proposer: Proposer
  readonly raft: Pick<SwarmMember['raft'], 'leader'>
}

/** The part of the image store that holds this node's own image names. */
export type NamedImages = Pick<
  ImageStore,
  'assignedTags' | 'localRepositories' | 'platformsOf' | 'resetGenerations' | 'restoreNames'
>

/** How long a user waits for a name to be published. Publishing continues after the timeout. */
const PUBLISH_TIMEOUT_MS = 5_000

/** Keeps the image store's names in sync with this node's current swarm. */
export class SwarmImageNames implements SwarmNames {
  readonly #clock: Clock
  /** The calls of `publish` that are waiting for a pass to succeed. */
  readonly #waiters = new Set<() => void>()
  #images: NamedImages | undefined
  #member: NamesMember | undefined
  #detached = new AbortController()
  #loop: LoopHandle | undefined
  /**
   * Set while the node is not in a swarm, so that images loaded before it joins do not override the
   * swarm's names.
   */
  #isNewMember = false
  /** The user whose name changes are waiting to be published. */
  #requester: Requester | undefined

  constructor({ clock }: { readonly clock: Clock }) {
    this.#clock = clock
  }

  /** Starts keeping the names in `images` in sync with the swarm of `member`. */
  attach(member: NamesMember, images: NamedImages): void {
    this.#images = images
    this.#member = member
    this.#detached = new AbortController()
    this.#loop = member.loops.add({
      name: 'image names',
      runsOn: 'all',
      isCore: true,
      wakesOn: ({ table, id }) =>
        table === 'imageNames' || table === 'cluster' || id === member.nodeId,
      backoff: { minMs: 250, maxMs: 1_000 },
      load: ({ signal }) => ({ pass: () => this.#sync(signal) }),
    })
  }

  /** Called when this node is not in a swarm, so any swarm that it joins next is a new one. */
  onNotInSwarm(): void {
    this.#isNewMember = true
  }

  /** Stops syncing because this node is leaving its swarm or shutting down. */
  async detach(): Promise<void> {
    this.#member = undefined
    this.#detached.abort()
    for (const resolve of this.#waiters) resolve()
    await this.#loop?.[Symbol.asyncDispose]()
    this.#loop = undefined
  }

  /** The replica of this node's current swarm. */
  get store(): StoreView | undefined {
    return this.#member?.store
  }

  get isEnabled(): boolean {
    return this.#member !== undefined && features(this.#member.store).imageNames
  }

  get(name: string): ManagedImage | undefined {
    if (!this.isEnabled) return undefined
    const found = newestImage(this.#member?.store.find('imageNames', 'name', name) ?? [])
    if (found === undefined || !isDigest(found.digest)) return undefined
    const { digest, platforms, generation } = found
    return { digest, platforms, generation }
  }

  assertCapacity(names: Iterable<string>): void {
    const published = this.#publishedEntries()
    if (published === undefined) return
    const newNames = [...names].filter((name) => !published.has(name))
    const total = this.#member?.store.list('imageNames').length ?? 0
    if (newNames.length > 0 && total + newNames.length > IMAGE_NAMES_MAX) throw tooManyNamesError()
  }

  async publish(requester?: Requester): Promise<boolean> {
    if (this.#member === undefined) return true
    this.#requester = requester ?? this.#requester
    this.#loop?.wake()
    if (this.#member.raft.leader !== undefined) {
      const { promise, resolve } = Promise.withResolvers<void>()
      this.#waiters.add(resolve)
      await within(this.#clock, PUBLISH_TIMEOUT_MS, promise)
      this.#waiters.delete(resolve)
    }
    return (await this.#pendingActions()).length === 0
  }

  async clear(names: readonly string[], requester?: Requester): Promise<boolean> {
    const member = this.#member
    if (member === undefined || this.#publishedEntries() === undefined) return false
    const { store, proposer, nodeId: localNodeId } = member
    const orphaned = names
      .flatMap((name) => store.find('imageNames', 'name', name))
      .filter(({ nodeId }) => store.get('nodes', nodeId)?.spec.Role !== 'manager')
      .slice(0, TRANSACTION_ACTIONS_MAX)
    if (orphaned.length === 0) return false
    const { signal } = this.#detached
    await onBehalfOf(proposer, requester, localNodeId).propose(orphaned.map(removeAction), {
      signal,
    })
    return true
  }

  /** Returns this manager's entries by name. Undefined on a worker, or if the feature is off. */
  #publishedEntries(): Map<string, ImageName> | undefined {
    const member = this.#member
    if (member === undefined || !this.isEnabled) return undefined
    const { store, nodeId } = member
    if (store.get('nodes', nodeId)?.spec.Role !== 'manager') return undefined
    return new Map(store.find('imageNames', 'nodeId', nodeId).map((entry) => [entry.name, entry]))
  }

  /** Returns the swarm's names as this node would store them. */
  #knownTags(): ReadonlyMap<string, Tag> {
    const own = this.#publishedEntries()
    const tags = new Map<string, Tag>()
    for (const entry of this.store?.list('imageNames') ?? []) {
      const { name } = entry
      const { digest, generation } = own?.get(name) ?? this.get(name) ?? entry
      if (isDigest(digest))
        tags.set(name, { digest, generation, isLearned: own?.has(name) !== true })
    }
    return tags
  }

  async #sync(signal: AbortSignal): Promise<void> {
    const waiters = [...this.#waiters]
    const requester = this.#requester
    await this.#images?.restoreNames(() => this.#knownTags())
    if (this.#isNewMember) {
      await this.#images?.resetGenerations([...this.#images.assignedTags().keys()])
      this.#isNewMember = false
    }
    if (this.isEnabled && this.#publishedEntries() === undefined) await this.#yieldToManagers()
    for (;;) {
      const actions = await this.#pendingActions()
      const member = this.#member
      if (actions.length === 0 || signal.aborted || member === undefined) break
      // Only managers may act on behalf of users.
      const user = this.#publishedEntries() === undefined ? undefined : this.#requester
      await onBehalfOf(member.proposer, user, member.nodeId).propose(actions, { signal })
    }
    for (const resolve of waiters) resolve()
    // If another requester was set in the meantime, keep it for the next run.
    if (this.#requester === requester) this.#requester = undefined
  }

  /** Returns the next actions that bring the swarm up to date with this node. */
  async #pendingActions(): Promise<readonly Action[]> {
    const names = await this.#nameActions()
    if (this.#member === undefined || this.#images === undefined) return []
    const reports = repositoryReports(this.#member.store, this.#images.localRepositories())
    return [...reports, ...names].slice(0, TRANSACTION_ACTIONS_MAX)
  }

  async #nameActions(): Promise<readonly Action[]> {
    const images = this.#images
    const published = this.#publishedEntries()
    const member = this.#member
    if (published === undefined || member === undefined || images === undefined) return []
    const { nodeId, store } = member
    const actions: Action[] = []
    let capacity = IMAGE_NAMES_MAX - store.list('imageNames').length
    for (const [name, { digest, generation }] of images.assignedTags()) {
      const existing = published.get(name)
      published.delete(name)
      if (existing === undefined && capacity-- <= 0) continue
      const platforms = await images.platformsOf(digest)
      const isSame = existing?.digest === digest && existing.generation === generation
      // A later load or bundle may add platforms to the same index.
      if (isSame && platforms.length <= existing.platforms.length) continue
      const id = imageNameId(nodeId, name)
      const object = { id, name, nodeId, digest, platforms, generation }
      actions.push(putAction('imageNames', object, existing))
    }
    return [...[...published.values()].map(removeAction), ...actions]
  }

  async #yieldToManagers(): Promise<void> {
    const assigned = [...(this.#images?.assignedTags() ?? [])]
    const names = assigned
      .filter(([name, tag]) => tag.generation > 0 && this.get(name) !== undefined)
      .map(([name]) => name)
    if (names.length > 0) await this.#images?.resetGenerations(names)
  }
}

function removeAction({ id, meta }: ImageName): Action {
  return { type: 'remove', table: 'imageNames', id, version: meta.version }
}
