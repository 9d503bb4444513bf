/**
 * Server IDs and addresses. The core only knows each member's number and whether it votes
 * (`ConfState`). IDs and addresses are stored in the `context` of configuration changes and in the
 * membership bytes of snapshots, so replicas that have applied the same log know the same servers.
 * The core is always the authority on who votes.
 */
import { Packr } from 'msgpackr'
import { RaftError } from '../../base/errors.ts'
import type { ConfState, Index, PeerId } from '../../core/log/entry.ts'
import { EMPTY_CONFIGURATION } from '../../storage/empty-log.ts'
import { memberNumber } from './member-numbers.ts'
import type { Configuration, Server, ServerId } from '../interfaces.ts'

const packr = new Packr({ useRecords: false })

/** A server's ID and address, as added or updated by a change. */
export interface NamedAddress {
  readonly id: ServerId
  readonly address: string
}

type AddressRow = readonly [ServerId, string]
type MembershipRow = readonly [Index, readonly AddressRow[]]

/** Encodes the `context` of a configuration change. */
export function encodeContext(servers: readonly NamedAddress[]): Uint8Array {
  return packr.pack(servers.map(({ id, address }) => [id, address]))
}

/** Decodes the servers in a `context`. Returns an empty list if there are none. */
export function decodeContext(context: Uint8Array | undefined): readonly NamedAddress[] {
  if (context === undefined || context.length === 0) return []
  const rows: readonly AddressRow[] = packr.unpack(context)
  return rows.map(([id, address]) => ({ id, address }))
}

/** The membership as of the last applied configuration change. Immutable. */
export class Membership {
  static readonly none = new Membership(EMPTY_CONFIGURATION, new Map(), 0)

  readonly conf: ConfState
  /** Index of the entry that produced this membership. */
  readonly index: Index
  readonly #names: ReadonlyMap<PeerId, NamedAddress>
  #configuration: Configuration | undefined

  private constructor(conf: ConfState, names: ReadonlyMap<PeerId, NamedAddress>, index: Index) {
    this.conf = conf
    this.#names = names
    this.index = index
  }

  /** Decodes the membership stored in a snapshot. */
  static decode(conf: ConfState, bytes: Uint8Array): Membership {
    if (bytes.length === 0) return Membership.none.withChange(conf, [], 0)
    const [index, rows]: MembershipRow = packr.unpack(bytes)
    return Membership.none.withChange(
      conf,
      rows.map(([id, address]) => ({ id, address })),
      index,
    )
  }

  encode(): Uint8Array {
    const rows = [...this.#names.values()].map(({ id, address }) => [id, address])
    return packr.pack([this.index, rows])
  }

  /**
   * Returns the membership after the change at `index`. `conf` is the resulting configuration, and
   * `servers` are the IDs and addresses that the change carries.
   */
  withChange(conf: ConfState, servers: readonly NamedAddress[], index: Index): Membership {
    const names = new Map(this.#names)
    for (const server of servers) names.set(memberNumber(server.id), server)
    const members = allPeers(conf)
    for (const number of names.keys()) if (!members.has(number)) names.delete(number)
    return new Membership(conf, names, index)
  }

  /** Built only once, because it sorts all members and is read several times for each change. */
  get configuration(): Configuration {
    this.#configuration ??= {
      servers: Array.from(this.#names, ([number, { id, address }]): Server => {
        return { id, address, suffrage: isVoter(this.conf, number) ? 'voter' : 'learner' }
      }).toSorted((a, b) => (a.id < b.id ? -1 : 1)),
      index: this.index,
      joint: this.conf.votersOutgoing.length > 0,
    }
    return this.#configuration
  }

  /** The servers by member number. */
  get names(): ReadonlyMap<PeerId, NamedAddress> {
    return this.#names
  }

  get ids(): readonly ServerId[] {
    return [...this.#names.values()].map(({ id }) => id)
  }

  has(id: ServerId): boolean {
    return this.#names.get(memberNumber(id))?.id === id
  }

  suffrageOf(id: ServerId): Server['suffrage'] | undefined {
    if (!this.has(id)) return undefined
    return isVoter(this.conf, memberNumber(id)) ? 'voter' : 'learner'
  }

  /** @throws INVALID_ARGUMENT if `id` hashes to the same number as another member */
  assertDistinct(id: ServerId): void {
    const existing = this.#names.get(memberNumber(id))
    if (existing !== undefined && existing.id !== id) {
      const message = `server ${id}: ID collides with server ${existing.id}; choose another ID`
      throw new RaftError('INVALID_ARGUMENT', message)
    }
  }
}

function isVoter(conf: ConfState, number: PeerId): boolean {
  return conf.voters.includes(number)
}

/** Returns the distinct numbers of all members. */
function allPeers(conf: ConfState): ReadonlySet<PeerId> {
  const { voters, votersOutgoing, learners, learnersNext } = conf
  return new Set([...voters, ...votersOutgoing, ...learners, ...learnersNext])
}
