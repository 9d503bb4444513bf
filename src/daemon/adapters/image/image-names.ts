/**
 * What image names mean in the swarm: the image store, which opens before this node is in one,
 * reads it here. On a manager the swarm is told of each name that was given to an image here,
 * whenever that was: before the swarm was founded, by an older release, or while there was no
 * leader. On a worker such names give way to those of managers, also if the node becomes a manager
 * later.
 *
 * The replicated table follows from what the image store has, so nothing is written while both are
 * the same.
 */
import type { Requester } from '../../../identity/requester.ts'
import type { Clock } from '../../../base/clock.ts'
import { delay } from '../../../base/clock.ts'
import { deadline, within } from '../../../base/deadline.ts'
import { errorText, isSwarmError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/log.ts'
import { LatestTask } from '../../../base/latest-task.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import { isDigest } from '../../../image/oci/digest.ts'
import type { ImageStore } from '../../../image/image-store.ts'
import type { ManagedImage, SwarmNames } from '../../../image/swarm-ports.ts'
import { features } from '../../../store/features.ts'
import {
  IMAGE_NAMES_MAX,
  imageNameId,
  newestImage,
  tooManyNames,
} from '../../../store/tables/image-names.ts'
import type { ImageName } from '../../../store/tables/image-names.ts'
import { TRANSACTION_ACTIONS_MAX, onBehalf } from '../../../store/transactions/transaction.ts'
import type { Action, Proposer } from '../../../store/transactions/transaction.ts'
import type { Commit } from '../../../store/view.ts'

/** A membership, as far as names need it. */
type NamesMember = Pick<SwarmMember, 'nodeId' | 'store'> & {
  readonly proposer: Proposer
  readonly raft: Pick<SwarmMember['raft'], 'leader'>
}

/** The part of the image store that holds this node's own image names. */
export type NamedImages = Pick<ImageStore, 'assignedTags' | 'platformsOf' | 'resetGenerations'>

/** Milliseconds that a user waits for the swarm to know a name; it is told later all the same. */
const PUBLISH_MS = 5_000

/** Pause before a refused or unanswered proposal is made again. */
const RETRY_MS = 1_000

/** Follows the image store and whatever swarm this node is in. */
export class SwarmImageNames implements SwarmNames {
  readonly #clock: Clock
  readonly #log: Logger
  readonly #task: LatestTask<'publish'>
  #images: NamedImages | undefined
  #member: NamesMember | undefined
  #detached = new AbortController()
  #undo: (() => void) | undefined
  /** What was loaded here before this node came into its swarm does not replace what is there. */
  #isFresh = false
  /** Who changed names here that the swarm is to be told of. */
  #requester: Requester | undefined

  constructor({ clock, log }: { readonly clock: Clock; readonly log: Logger }) {
    this.#clock = clock
    this.#log = log
    this.#task = new LatestTask(
      () => this.#follow(),
      (error) => {
        if (this.#detached.signal.aborted) return
        log.error({ err: errorText(error) }, 'the swarm could not be told of image names')
      },
    )
  }

  /** Starts keeping the names in `images` in sync with the swarm of `member`. */
  attach(member: NamesMember, images: NamedImages): void {
    this.#images = images
    this.#member = member
    this.#detached = new AbortController()
    this.#undo = member.store.onCommit((commit) => {
      if (concerns(commit, member.nodeId)) this.#task.request('publish')
    })
    this.#task.request('publish')
  }

  /** This node is in no swarm: the next one that it is in is another. */
  onOutside(): void {
    this.#isFresh = true
  }

  /** This node leaves its swarm, or stops. */
  async detach(): Promise<void> {
    this.#undo?.()
    this.#member = undefined
    this.#detached.abort()
    await this.#task.settled()
  }

  get inForce(): boolean {
    return this.#member !== undefined && features(this.#member.store).imageNames
  }

  get(name: string): ManagedImage | undefined {
    if (!this.inForce) return undefined
    const found = newestImage(this.#member?.store.find('imageNames', 'name', name) ?? [])
    if (found === undefined || !isDigest(found.digest)) return undefined
    const { digest, platforms, generation } = found
    return { digest, platforms, generation }
  }

  assertCapacity(names: Iterable<string>): void {
    const own = this.#own()
    if (own === undefined) return
    const fresh = [...names].filter((name) => !own.has(name))
    const total = this.#member?.store.list('imageNames').length ?? 0
    if (fresh.length > 0 && total + fresh.length > IMAGE_NAMES_MAX) throw tooManyNames()
  }

  async publish(requester?: Requester): Promise<boolean> {
    if (this.#member === undefined) return true
    this.#requester = requester ?? this.#requester
    this.#task.request('publish')
    if (this.#member.raft.leader !== undefined) {
      using limit = deadline(this.#clock, PUBLISH_MS, 'image names')
      await within(limit.signal, this.#task.settled()).catch((error: unknown) => {
        if (!isSwarmError(error, 'TIMED_OUT')) throw error
      })
    }
    return (await this.#due()).length === 0
  }

  async clear(names: readonly string[], requester?: Requester): Promise<boolean> {
    const member = this.#member
    if (member === undefined || this.#own() === undefined) return false
    const { store, proposer, nodeId: ownId } = member
    const left = names
      .flatMap((name) => store.find('imageNames', 'name', name))
      .filter(({ nodeId }) => store.get('nodes', nodeId)?.spec.Role !== 'manager')
      .slice(0, TRANSACTION_ACTIONS_MAX)
    if (left.length === 0) return false
    const { signal } = this.#detached
    await onBehalf(proposer, requester, ownId).propose(left.map(removal), { signal })
    return true
  }

  /** This manager's objects by name; undefined: it is none, or names are not the managers' yet. */
  #own(): Map<string, ImageName> | undefined {
    const member = this.#member
    if (member === undefined || !this.inForce) return undefined
    const { store, nodeId } = member
    if (store.get('nodes', nodeId)?.spec.Role !== 'manager') return undefined
    return new Map(store.find('imageNames', 'nodeId', nodeId).map((one) => [one.name, one]))
  }

  async #follow(): Promise<void> {
    const { signal } = this.#detached
    const asked = this.#requester
    if (this.#isFresh) {
      await this.#images?.resetGenerations([...this.#images.assignedTags().keys()])
      this.#isFresh = false
    }
    if (this.inForce && this.#own() === undefined) await this.#giveWay()
    for (;;) {
      const actions = await this.#due()
      const member = this.#member
      if (actions.length === 0 || signal.aborted || member === undefined) break
      try {
        await onBehalf(member.proposer, this.#requester, member.nodeId).propose(actions, { signal })
      } catch (error) {
        if (!isSwarmError(error)) throw error
        this.#log.debug({ err: errorText(error) }, 'the swarm cannot be told of image names yet')
        await delay(this.#clock, RETRY_MS, signal)
      }
    }
    // Who came meanwhile has the next turn.
    if (this.#requester === asked) this.#requester = undefined
  }

  /** What makes the swarm know this manager's names. */
  async #due(): Promise<readonly Action[]> {
    const images = this.#images
    const known = this.#own()
    const member = this.#member
    if (known === undefined || member === undefined || images === undefined) return []
    const { nodeId, store } = member
    const actions: Action[] = []
    let room = IMAGE_NAMES_MAX - store.list('imageNames').length
    for (const [name, { digest, generation }] of images.assignedTags()) {
      const before = known.get(name)
      known.delete(name)
      if (before?.digest === digest && before.generation === generation) continue
      if (before === undefined && room-- <= 0) continue
      const platforms = await images.platformsOf(digest)
      const id = imageNameId(nodeId, name)
      const object = { id, name, nodeId, digest, platforms, generation }
      const table = 'imageNames'
      actions.push(
        before === undefined
          ? { type: 'create', table, object }
          : { type: 'update', table, object, version: before.meta.version },
      )
    }
    return [...[...known.values()].map(removal), ...actions].slice(0, TRANSACTION_ACTIONS_MAX)
  }

  async #giveWay(): Promise<void> {
    const given = [...(this.#images?.assignedTags() ?? [])]
    const names = given
      .filter(([name, tag]) => tag.generation > 0 && this.get(name) !== undefined)
      .map(([name]) => name)
    if (names.length > 0) await this.#images?.resetGenerations(names)
  }
}

function removal({ id, meta }: ImageName): Action {
  return { type: 'remove', table: 'imageNames', id, version: meta.version }
}

/** Whether a commit may change names, or who defines them. */
function concerns(commit: Commit, nodeId: string): boolean {
  if (commit.type === 'restored') return true
  return commit.changes.some(
    ({ table, id }) => table === 'imageNames' || table === 'cluster' || id === nodeId,
  )
}
