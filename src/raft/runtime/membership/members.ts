/**
 * Holds the current membership and the map from member numbers to server IDs (for members and
 * recent senders), so that the two are always updated together.
 */
import type { ConfState, Index, PeerId } from '../../core/log/entry.ts'
import { MemberNames, memberNumber } from './member-numbers.ts'
import type { Membership, NamedAddress } from './membership.ts'
import { NON_MEMBERS_MAX } from '../options.ts'
import type { ServerId } from '../interfaces.ts'

export class Members {
  readonly self: PeerId
  readonly #selfId: ServerId
  readonly #names = new MemberNames(NON_MEMBERS_MAX)
  #membership: Membership
  #others: readonly ServerId[] | undefined

  constructor(self: ServerId, membership: Membership) {
    this.#selfId = self
    this.self = memberNumber(self)
    this.#membership = membership
    this.#names.setMembers(membership.names)
  }

  get membership(): Membership {
    return this.#membership
  }

  /** IDs of all other members. */
  get others(): readonly ServerId[] {
    this.#others ??= this.#membership.ids.filter((id) => id !== this.#selfId)
    return this.#others
  }

  /** Whether this member votes. */
  get isVoter(): boolean {
    return this.#membership.conf.voters.includes(this.self)
  }

  /** Whether this member is the only voter and no joint change is in progress. */
  get isOnlyVoter(): boolean {
    const { voters, votersOutgoing } = this.#membership.conf
    return votersOutgoing.length === 0 && voters.length === 1 && voters[0] === this.self
  }

  nameOf(peer: PeerId): ServerId | undefined {
    return this.#names.nameOf(peer)
  }

  /** Returns a sender's number, and remembers a non-member's ID in order to respond to it. */
  recordSender(id: ServerId): PeerId {
    return this.#names.recordSender(id)
  }

  /**
   * Applies the configuration change at `index`. `conf` is the resulting configuration, and
   * `servers` are the IDs and addresses that the change carries.
   */
  change(conf: ConfState, servers: readonly NamedAddress[], index: Index): void {
    this.replace(this.#membership.withChange(conf, servers, index))
  }

  replace(membership: Membership): void {
    this.#membership = membership
    this.#others = undefined
    this.#names.setMembers(membership.names)
  }
}
