/**
 * Keeps the mesh's members equal to the replicated nodes, with all addresses that are known of
 * them, and the membership file's hints with them, so that a restarted node knows whom to call
 * before it has read its replica. The file also has the swarm's format.
 */
import { errorText } from '../../base/errors.ts'
import { isLinkLocal } from '../../host/host-addresses.ts'
import type { Logger } from '../../base/log.ts'
import { hostPortOf, multiaddrOf } from '../../mesh/addresses.ts'
import type { Member, Mesh, PeerState } from '../../mesh/ports.ts'
import { formatOf } from '../../store/format.ts'
import { isMetered } from '../../store/specs/node-labels.ts'
import type { Change, Commit, StoreView } from '../../store/view.ts'
import { membersOf } from '../join/join-authority.ts'
import { KnownAddresses } from '../discovery/known-addresses.ts'
import { LatestTask } from '../../base/latest-task.ts'
import { writeMembership } from '../membership-file.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import type { MembershipRecord } from '../membership-file.ts'

interface Components {
  readonly store: StoreView
  readonly raft: Pick<
    SwarmRaft,
    'leader' | 'appliedIndex' | 'commitIndex' | 'onLeadership' | 'waitApplied'
  >
  readonly mesh: Pick<Mesh, 'peers' | 'onPeer' | 'setMembers'>
  readonly log: Logger
}

interface Options {
  readonly record: MembershipRecord
  readonly directory: string
}

function isNews({ table }: Change): boolean {
  return table === 'nodes' || table === 'cluster'
}

/** What of the file changes. */
function textOf({
  version,
  members,
  rootPublicKey,
  knownAddresses = {},
}: Pick<MembershipRecord, 'version' | 'members' | 'rootPublicKey' | 'knownAddresses'>): string {
  return JSON.stringify([version, members, rootPublicKey, knownAddresses])
}

/** Follows the nodes table, and the swarm's format. */
export class MemberLinks {
  readonly #components: Components
  readonly #options: Options
  readonly #undo: () => void
  readonly #file: LatestTask<readonly Member[]>
  readonly #known: KnownAddresses
  /** As they are in force, with the addresses that they told. */
  #members: readonly Member[] = []
  #written: string
  #settled = false
  #isCatchingUp = false
  readonly #stop = new AbortController()

  constructor(components: Components, options: Options) {
    this.#components = components
    this.#options = options
    const { record } = options
    this.#known = new KnownAddresses(record.knownAddresses)
    this.#written = record.hasLog === true ? textOf(record) : ''
    this.#file = new LatestTask(
      (members: readonly Member[]) => this.#write(members),
      (error) => components.log.error({ err: errorText(error) }, 'membership file was not written'),
    )
    const undo = [
      components.store.onCommit((commit) => this.#onCommit(commit)),
      components.raft.onLeadership(() => this.#follow()),
      components.mesh.onPeer((peer) => this.#onPeer(peer)),
    ]
    this.#undo = () => undo.forEach((one) => one())
    this.#follow()
  }

  async stop(): Promise<void> {
    this.#undo()
    this.#stop.abort()
    await this.#file.settled()
  }

  isMember(nodeId: string): boolean {
    return this.#members.some((member) => member.nodeId === nodeId)
  }

  /** Whether there is a link to the member that needs no other one. */
  isReached(nodeId: string | undefined): boolean {
    const { mesh } = this.#components
    return mesh.peers().some((peer) => peer.nodeId === nodeId && peer.reachable && !peer.via)
  }

  /** Whether `hear` would say nothing new. */
  isHeard(nodeId: string, address: string): boolean {
    return this.#known.isDiscovered(nodeId, address)
  }

  /** The id of the member with this key. */
  memberWith(peerId: string): string | undefined {
    return this.#members.find((member) => member.peerId === peerId)?.nodeId
  }

  /** A member may be at `address`: it is dialled there at once if it is missing. */
  hear(nodeId: string, address: string): void {
    this.#known.addDiscovered(nodeId, address)
    this.#dial()
  }

  /** As `hear`, and again after each restart. */
  keep(nodeId: string, address: string): void {
    const isNew = this.#known.save(nodeId, address)
    this.hear(nodeId, address)
    if (isNew) this.#store()
  }

  /** Where a member answered is worth a try when it does not where it says. */
  #onPeer({ nodeId, reachable, via, dialled, address }: PeerState): void {
    if (!reachable || via !== undefined) return
    this.#known.reached(nodeId)
    const told = this.#members.find((member) => member.nodeId === nodeId)?.addresses ?? []
    const [first] = told
    const isPlace = address !== undefined && first !== undefined && !isLinkLocal(address)
    const seen = isPlace ? multiaddrOf({ host: address, port: hostPortOf(first).port }) : undefined
    const place = dialled ?? seen
    if (place === undefined || told.includes(place)) return
    if (this.#known.save(nodeId, place)) this.#store()
  }

  #dial(): void {
    const complete = this.#members.map((member) => this.#known.complete(member))
    this.#components.mesh.setMembers(this.#withPrices(complete))
  }

  #store(): void {
    this.#file.request(this.#settled ? this.#members : this.#options.record.members)
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'restored' || commit.changes.some(isNews)) this.#follow()
  }

  /**
   * A replica that still reads its own log shows who was a member once: until this node has heard a
   * leader and applied what it knows to be committed, the hints of the last run stay in force too.
   */
  #follow(): void {
    const { store, raft } = this.#components
    const members = membersOf(store)
    this.#settled ||= raft.leader !== undefined && raft.appliedIndex >= raft.commitIndex
    if (!this.#settled) {
      if (raft.leader !== undefined && !this.#isCatchingUp) void this.#settleWhenApplied()
      const known = new Set(members.map((member) => member.nodeId))
      const hints = this.#options.record.members.filter((member) => !known.has(member.nodeId))
      this.#members = [...members, ...hints]
      this.#dial()
      return
    }
    if (members.length === 0) return
    this.#members = members
    this.#dial()
    this.#store()
  }

  /**
   * The store reports a commit before Raft counts it as applied, so `#follow` alone would never see
   * the end of catching up, and the hints would keep removed nodes connected.
   */
  async #settleWhenApplied(): Promise<void> {
    const { raft, log } = this.#components
    const { signal } = this.#stop
    this.#isCatchingUp = true
    try {
      await raft.waitApplied(raft.commitIndex, { signal, timeoutMs: Number.POSITIVE_INFINITY })
    } catch (error) {
      log.debug({ err: errorText(error) }, 'member stopped before it had caught up')
      return
    }
    if (signal.aborted) return
    this.#settled = true
    this.#follow()
  }

  #withPrices(members: readonly Member[]): readonly Member[] {
    const { store } = this.#components
    const metered = new Set(
      store
        .list('nodes')
        .filter(isMetered)
        .map(({ id }) => id),
    )
    if (metered.size === 0) return members
    return members.map((member) => ({ ...member, isMetered: metered.has(member.nodeId) }))
  }

  /** Addresses change rarely; observed states, which change often, are not in the file. */
  async #write(members: readonly Member[]): Promise<void> {
    // A replica that is still catching up has the format of then.
    const { store } = this.#components
    const before = this.#options.record
    const version = Math.max(before.version, formatOf(store))
    const root = store.cluster()?.rootPublicKey
    const rootPublicKey =
      root === undefined ? before.rootPublicKey : Buffer.from(root).toString('base64')
    const knownAddresses = this.#known.savedFor(members)
    const changed = { version, members, rootPublicKey, knownAddresses }
    const text = textOf(changed)
    if (text === this.#written) return
    const record = { ...before, ...changed, hasLog: true }
    await writeMembership(this.#options.directory, record)
    this.#written = text
  }
}
