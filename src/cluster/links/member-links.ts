/**
 * Keeps the mesh's member list in sync with the `nodes` table, including every known address of
 * each node. It also saves the list in the membership file, so that a restarted node can dial its
 * peers before it has read its replica. The file records the swarm's format too.
 */
import { isLinkLocal } from '../../host/host-addresses.ts'
import type { Logger } from '../../base/log.ts'
import { parseMultiaddr, buildMultiaddr } from '../../mesh/addresses.ts'
import type { Member, Mesh, PeerState } from '../../mesh/interfaces.ts'
import { formatOf } from '../../store/format.ts'
import { SITE_LABEL, isMetered } from '../../store/specs/node-labels.ts'
import type { Commit, StoreView } from '../../store/view.ts'
import { KnownAddresses } from '../discovery/known-addresses.ts'
import type { Loops } from '../../store/loops/loop.ts'
import { StateWriter } from '../../store/loops/state-writer.ts'
import { writeMembership, type MembershipRecord } from '../membership-file.ts'
import type { Introductions } from './introductions.ts'
import { affectsMembers, membersOf } from './members.ts'
import type { SwarmRaft } from '../swarm-raft.ts'

interface Components {
  readonly store: StoreView
  readonly loops: Loops
  readonly raft: Pick<
    SwarmRaft,
    'leader' | 'appliedIndex' | 'commitIndex' | 'onLeadership' | 'waitApplied'
  >
  readonly mesh: Pick<Mesh, 'peer' | 'onPeer' | 'setMembers'>
  readonly introductions?: Pick<Introductions, 'members' | 'onChange'>
  readonly log: Logger
}

interface Options {
  readonly record: MembershipRecord
  readonly directory: string
}

/** Serialises the fields of the file that can change, for comparison. */
function serialise({
  version,
  members,
  rootPublicKey,
  knownAddresses = {},
}: Pick<MembershipRecord, 'version' | 'members' | 'rootPublicKey' | 'knownAddresses'>): string {
  return JSON.stringify([version, members, rootPublicKey, knownAddresses])
}

/** Watches the `nodes` table and the swarm's format. */
export class MemberLinks {
  readonly #components: Components
  readonly #options: Options
  readonly #unsubscribe: () => void
  readonly #writer: StateWriter<readonly Member[]>
  readonly #knownAddresses: KnownAddresses
  /** The current members, with their advertised addresses. */
  #members: readonly Member[] = []
  #lastWritten: string
  #isCaughtUp = false
  #isCatchingUp = false
  readonly #stop = new AbortController()

  constructor(components: Components, options: Options) {
    this.#components = components
    this.#options = options
    const { record } = options
    this.#knownAddresses = new KnownAddresses(record.knownAddresses)
    this.#lastWritten = record.hasLog === true ? serialise(record) : ''
    this.#writer = new StateWriter(components.loops, 'the membership file', (members) =>
      this.#write(members),
    )
    const unsubscribers = [
      components.store.onCommit((commit) => this.#onCommit(commit)),
      components.raft.onLeadership(() => this.#sync()),
      components.mesh.onPeer((peer) => this.#onPeer(peer)),
    ]
    components.introductions?.onChange(() => this.#updateMesh())
    this.#unsubscribe = () => unsubscribers.forEach((unsubscribe) => unsubscribe())
    this.#sync()
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    this.#stop.abort()
    await this.#writer.close()
  }

  isMember(nodeId: string): boolean {
    return this.#members.some((member) => member.nodeId === nodeId)
  }

  /** Whether there is a direct link to the member, or no reason to doubt that one would open. */
  hasDirectLink(nodeId: string | undefined): boolean {
    const peer = nodeId === undefined ? undefined : this.#components.mesh.peer(nodeId)
    return peer?.reachable === true && peer.via === undefined
  }

  /** Whether `address` has already been discovered for the member. */
  isDiscovered(nodeId: string, address: string): boolean {
    return this.#knownAddresses.isDiscovered(nodeId, address)
  }

  /** Returns the node ID of the member with this peer ID. */
  nodeIdForPeer(peerId: string): string | undefined {
    return this.#members.find((member) => member.peerId === peerId)?.nodeId
  }

  /**
   * Adds a possible address of a member. It is dialled immediately if the member is unreachable.
   */
  addDiscovered(nodeId: string, address: string): void {
    this.#knownAddresses.addDiscovered(nodeId, address)
    this.#updateMesh()
  }

  /** Like `addDiscovered`, but the address is also saved across restarts. */
  saveAddress(nodeId: string, address: string): void {
    const isNew = this.#knownAddresses.save(nodeId, address)
    this.addDiscovered(nodeId, address)
    if (isNew) this.#save()
  }

  /** Saves the address at which a member was reached, as a fallback for its advertised ones. */
  #onPeer({ nodeId, reachable, via, dialled, address }: PeerState): void {
    if (!reachable || via !== undefined) return
    this.#knownAddresses.clearDiscovered(nodeId)
    const advertised = this.#members.find((member) => member.nodeId === nodeId)?.addresses ?? []
    const [first] = advertised
    const isUsable = address !== undefined && first !== undefined && !isLinkLocal(address)
    const observedAddress = isUsable
      ? buildMultiaddr({ host: address, port: parseMultiaddr(first).port })
      : undefined
    const reachedAt = dialled ?? observedAddress
    if (reachedAt === undefined || advertised.includes(reachedAt)) return
    if (this.#knownAddresses.save(nodeId, reachedAt)) this.#save()
  }

  #updateMesh(): void {
    const complete = this.#members.map((member) => this.#knownAddresses.withAllAddresses(member))
    const introduced = this.#components.introductions?.members() ?? []
    const unknown = introduced.filter(({ nodeId }) => !this.isMember(nodeId))
    this.#components.mesh.setMembers(this.#withMetering([...complete, ...unknown]))
  }

  #save(): void {
    this.#writer.request(this.#isCaughtUp ? this.#members : this.#options.record.members)
  }

  #onCommit(commit: Commit): void {
    if (this.#predatesAdmission) return
    if (commit.type === 'restored' || commit.changes.some(affectsMembers)) this.#sync()
  }

  /** Whether the replica is older than the member list that this node got when it joined. */
  get #predatesAdmission(): boolean {
    return this.#components.store.index < (this.#options.record.admission?.index ?? 0)
  }

  get #catchUpIndex(): number {
    return Math.max(this.#components.raft.commitIndex, this.#options.record.admission?.index ?? 0)
  }

  /**
   * Updates the member list from the replica. A replica that is still replaying its log shows an
   * outdated list, so the list from the last run also stays in effect until this node has heard
   * from a leader and has applied everything that it knows to be committed. A new node knows of few
   * commits at first, and would otherwise hang up on the members that joined after those.
   */
  #sync(): void {
    const { store, raft } = this.#components
    const members = this.#predatesAdmission ? [] : membersOf(store)
    this.#isCaughtUp ||= raft.leader !== undefined && raft.appliedIndex >= this.#catchUpIndex
    if (!this.#isCaughtUp) {
      if (raft.leader !== undefined && !this.#isCatchingUp) void this.#syncWhenCaughtUp()
      const byId = new Map(this.#options.record.members.map((hint) => [hint.nodeId, hint]))
      for (const member of members) byId.set(member.nodeId, member)
      this.#members = [...byId.values()]
      this.#updateMesh()
      return
    }
    if (members.length === 0) return
    this.#members = members
    this.#updateMesh()
    this.#save()
  }

  /**
   * Waits for Raft to apply all committed entries, then syncs again. The store reports a commit
   * before Raft counts it as applied, so `#sync` alone would never notice that this node has caught
   * up, and the saved member list would keep removed nodes connected.
   */
  async #syncWhenCaughtUp(): Promise<void> {
    const { raft, log } = this.#components
    const { signal } = this.#stop
    this.#isCatchingUp = true
    try {
      await raft.waitApplied(this.#catchUpIndex, { signal, timeoutMs: Number.POSITIVE_INFINITY })
    } catch (error) {
      log.debug({ err: error }, 'member stopped before it had caught up')
      return
    }
    if (signal.aborted) return
    this.#isCaughtUp = true
    this.#sync()
  }

  #withMetering(members: readonly Member[]): readonly Member[] {
    const { store } = this.#components
    const sites = new Map(
      store
        .list('nodes')
        .filter(isMetered)
        .map(({ id, spec }) => [id, spec.Labels?.[SITE_LABEL] ?? '']),
    )
    if (sites.size === 0) return members
    const ownSite = sites.get(this.#options.record.nodeId) ?? ''
    return members.map((member) => ({
      ...member,
      isMetered: sites.has(member.nodeId),
      sharesUplink: ownSite !== '' && sites.get(member.nodeId) === ownSite,
    }))
  }

  /**
   * Writes the membership file if it has changed. That is rare: addresses seldom change, and the
   * file omits observed states.
   */
  async #write(members: readonly Member[]): Promise<void> {
    // A replica that is still catching up may report an older format.
    const { store } = this.#components
    const before = this.#options.record
    const version = Math.max(before.version, formatOf(store))
    const root = store.cluster()?.rootPublicKey
    const rootPublicKey =
      root === undefined ? before.rootPublicKey : Buffer.from(root).toString('base64')
    const knownAddresses = this.#knownAddresses.savedFor(members)
    const changed = { version, members, rootPublicKey, knownAddresses }
    const text = serialise(changed)
    if (text === this.#lastWritten) return
    const record = { ...before, ...changed, hasLog: true }
    await writeMembership(this.#options.directory, record)
    this.#lastWritten = text
  }
}
