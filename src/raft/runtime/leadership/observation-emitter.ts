/** Turns the driver's state changes into observations. */
import type { Clock } from '../../base/clock.ts'
import type { Term } from '../../core/log/entry.ts'
import type { SoftState } from '../../core/ready.ts'
import type { StoredSnapshot } from '../../storage/interfaces.ts'
import type { Members } from '../membership/members.ts'
import type { Observation } from '../observability/observations.ts'
import { PeerContacts, type SilenceLimits } from './peer-contacts.ts'
import type { Server } from '../interfaces.ts'

/** Emits the observations of one member. */
export class ObservationEmitter {
  readonly #emit: (observation: Observation) => void
  readonly #members: Members
  readonly contacts: PeerContacts
  /** The member list in the most recent `configuration` observation, or the initial list. */
  #servers: readonly Server[]

  constructor(clock: Clock, members: Members, emit: (observation: Observation) => void) {
    this.#emit = emit
    this.#members = members
    this.#servers = members.membership.configuration.servers
    this.contacts = new PeerContacts(clock, {
      onLost: (peer, lastContactMs) => emit({ type: 'failedHeartbeat', peer, lastContactMs }),
      onRegained: (peer) => emit({ type: 'resumedHeartbeat', peer }),
    })
  }

  /** Checks for peers that have been silent too long. Has no effect unless leading. */
  checkContacts(limits: SilenceLimits): void {
    this.contacts.check(this.#members.others, limits)
  }

  onSoftState(before: SoftState, { role, lead }: SoftState, term: Term): void {
    this.contacts.onRole(role === 'leader')
    if (role !== before.role) this.#emit({ type: 'role', role, term })
    const leader = this.#members.nameOf(lead)
    if (lead !== before.lead) this.#emit({ type: 'leader', leader, term })
  }

  onSnapshot(type: 'snapshotTaken' | 'snapshotInstalled', stored: StoredSnapshot): void {
    const { index, term } = stored.metadata
    this.#emit({ type, index, term, sizeBytes: stored.sizeBytes })
  }

  membersChanged(): void {
    this.contacts.retain(this.#members.others)
    const { configuration } = this.#members.membership
    this.#emit({ type: 'configuration', configuration })
    const [before, now] = [this.#servers, configuration.servers]
    this.#servers = now
    for (const peer of without(now, before)) this.#emit({ type: 'peerAdded', peer })
    for (const peer of without(before, now)) this.#emit({ type: 'peerRemoved', peer })
  }
}

/** Returns the `servers` that are not in `others`. */
function without(servers: readonly Server[], others: readonly Server[]): readonly Server[] {
  const ids = new Set(others.map(({ id }) => id))
  return servers.filter(({ id }) => !ids.has(id))
}
