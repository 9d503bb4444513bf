/**
 * Lets a manager reach a node that missed the manager's join. Such a node refuses its links, and so
 * cannot learn of it from the log. The manager sends its address and certificate in an inquiry
 * (`introducer.ts`). The node accepts a certificate that is newer than its replica, until the
 * replica has caught up.
 */
import { SwarmError } from '../../base/errors.ts'
import { isRecord } from '../../base/json.ts'
import { nodeIdOf, publicKeyOf } from '../../identity/peer-id.ts'
import type { Member } from '../../mesh/interfaces.ts'
import type { StoreView } from '../../store/view.ts'
import type { ManagerProofs } from '../roles/manager-proofs.ts'

/** A swarm has only a few managers. Further introductions are refused. */
const INTRODUCED_MAX = 16
const ADDRESSES_MAX = 16

interface Components {
  readonly store: StoreView
  readonly proofs: Pick<ManagerProofs, 'isProvenBy' | 'isManager'>
}

export class Introductions {
  readonly #components: Components
  readonly #introduced = new Map<string, Member>()
  #onChange: (() => void) | undefined

  constructor(components: Components) {
    this.#components = components
  }

  /** Sets the single listener that is called after an introduction. */
  onChange(listener: () => void): void {
    this.#onChange = listener
  }

  /** Returns the managers that have introduced themselves, unless the replica knows better. */
  members(): readonly Member[] {
    const { store, proofs } = this.#components
    for (const nodeId of this.#introduced.keys()) {
      const isKnown = store.get('nodes', nodeId) !== undefined
      if (isKnown || !proofs.isManager(nodeId)) this.#introduced.delete(nodeId)
    }
    return [...this.#introduced.values()]
  }

  /** @throws PERMISSION_DENIED, RESOURCE_EXHAUSTED */
  accept(introduction: unknown, nodeId: string): void {
    const { peerId, addresses, proof } = isRecord(introduction) ? introduction : {}
    const isOwnKey = typeof peerId === 'string' && nodeIdOf(publicKeyOf(peerId)) === nodeId
    if (!isOwnKey || !this.#components.proofs.isProvenBy(nodeId, proof)) {
      throw new SwarmError('PERMISSION_DENIED', `node ${nodeId} is not a manager`)
    }
    if (!this.#introduced.has(nodeId) && this.members().length >= INTRODUCED_MAX) {
      throw new SwarmError('RESOURCE_EXHAUSTED', 'introduction: too many unknown managers')
    }
    const given = Array.isArray(addresses) ? addresses.slice(0, ADDRESSES_MAX) : []
    const valid = given.filter((address): address is string => typeof address === 'string')
    this.#introduced.set(nodeId, { nodeId, peerId, addresses: valid, role: 'manager' })
    this.#onChange?.()
  }
}
