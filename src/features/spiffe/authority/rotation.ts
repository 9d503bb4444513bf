/**
 * Creates the authority and replaces its retiring roots, on the leader. The bundle normally holds
 * the root that signs and the next one, so that verifiers know a root long before it is used. Each
 * step is one transaction and is derived from the store alone, so another leader can continue:
 *
 *   fewer than two roots are not retiring ─► add roots
 *   the root that signs is retiring       ─► once the nodes have the bundle, sign with the next
 *   other roots are retiring              ─► once the nodes have renewed, remove them
 *
 * A planned rotation waits for every node that has an identity, and for old tokens to expire. An
 * urgent one waits a few seconds for each step, and only for the nodes that are reachable.
 */
import { backoffMs } from '../../../base/backoff.ts'
import { newIdentifiers } from '../../../base/identifiers.ts'
import type { ClusterKeys } from '../../../cluster/keys/cluster-keys.ts'
import type { Mesh } from '../../../mesh/interfaces.ts'
import {
  identitySettings,
  isUrgent,
  readAuthority,
  signerOf,
  writeAuthority,
} from '../../../store/spiffe-authority.ts'
import type { IdentityAuthority, Urgency } from '../../../store/tables/identity-authority.ts'
import type { Action, Proposer } from '../../../store/transactions/transaction.ts'
import { TOKEN_LIFETIME_MS, generateRoot } from './root-keys.ts'
import { laggingNodes, nodesWithIdentities, type ProgressComponents } from './rotation-progress.ts'
import type { BaseComponents } from '../../../base/components.ts'
import type { LoopBody, NextPass } from '../../../store/loops/loop.ts'

/** The root that signs, and the next one. */
const ROOTS_IN_USE = 2

/** The longest that each step of an urgent rotation waits for the nodes. */
export const URGENT_WAIT_MS = 5_000

/** Intervals at which lagging nodes are asked again. */
const PLANNED_BACKOFF = { minMs: 100, maxMs: 30_000 }
const URGENT_BACKOFF = { minMs: 100, maxMs: 500 }

export interface RotationComponents extends BaseComponents, ProgressComponents {
  readonly nodeId: string
  readonly proposer: Proposer
  readonly keys: Pick<ClusterKeys, 'grantDataKey'>
  readonly mesh: Pick<Mesh, 'peer'>
}

/** What the leader has seen since one version of the authority was written. */
interface Wait {
  readonly version: number | undefined
  readonly sinceMs: number
  /** The nodes that are up to date, which are not asked again. */
  readonly confirmed: Set<string>
  attempts: number
}

export class Rotation implements LoopBody {
  readonly #components: RotationComponents
  readonly #signal: AbortSignal
  #wait: Wait | undefined

  constructor(components: RotationComponents, signal: AbortSignal) {
    this.#components = components
    this.#signal = signal
  }

  async pass(): Promise<NextPass> {
    const { store, proposer, log } = this.#components
    const authority = readAuthority(store)
    if (authority !== undefined && isSettled(authority)) return Infinity
    const wait = this.#waitFor(authority)
    const step = await this.#nextStep(authority, wait)
    if (step !== undefined && readAuthority(store) === authority) {
      await proposer.propose(step.actions, { signal: this.#signal })
      log.info({ step: step.name }, 'changed the identity authority')
    }
    const backoff = authority && isUrgent(authority) ? URGENT_BACKOFF : PLANNED_BACKOFF
    return backoffMs(wait.attempts++, backoff)
  }

  #waitFor(authority: IdentityAuthority | undefined): Wait {
    const version = authority?.meta.version
    if (this.#wait === undefined || this.#wait.version !== version) {
      const sinceMs = this.#components.clock.monotonicMs()
      this.#wait = { version, sinceMs, confirmed: new Set(), attempts: 0 }
    }
    return this.#wait
  }

  /** Returns undefined if the next step has to wait. */
  async #nextStep(
    authority: IdentityAuthority | undefined,
    wait: Wait,
  ): Promise<{ readonly name: string; readonly actions: readonly Action[] } | undefined> {
    const { store, clock } = this.#components
    const [next, ...spare] = authority?.roots.filter(({ retiring }) => !retiring) ?? []
    if (authority === undefined || next === undefined || spare.length === 0) {
      return { name: 'add roots', actions: await this.#addRoots(authority) }
    }
    const urgency = isUrgent(authority) ? 'urgent' : 'planned'
    if (signerOf(authority)?.retiring === urgency) {
      if (!(await this.#areNodesReady(wait, urgency))) return undefined
      return { name: 'switch roots', actions: [writeAuthority(store, { signerId: next.id })] }
    }
    const mayHaveTokens = clock.monotonicMs() - wait.sinceMs < TOKEN_LIFETIME_MS
    if (urgency === 'planned' && mayHaveTokens) return undefined
    if (!(await this.#areNodesReady(wait, urgency))) return undefined
    const roots = authority.roots.filter(({ retiring }) => retiring !== urgency)
    return { name: 'remove roots', actions: [writeAuthority(store, { roots })] }
  }

  async #addRoots(authority: IdentityAuthority | undefined): Promise<readonly Action[]> {
    const { nodeId, store, keys, random } = this.#components
    const { roots: kept = [], signerId = '' } = authority ?? {}
    const count = ROOTS_IN_USE - kept.filter(({ retiring }) => !retiring).length
    const { trustDomain } = identitySettings(store)
    const ids = newIdentifiers(random, count)
    const added = await Promise.all(ids.map((id) => generateRoot(id, trustDomain)))
    const self = store.get('nodes', nodeId)
    return [
      writeAuthority(store, { roots: [...kept, ...added], signerId: signerId || (ids[0] ?? '') }),
      // Rewriting this node's copy of the data key conflicts with a concurrent rotation of that
      // key, so the new roots cannot end up under a key that a former manager still has.
      ...(self === undefined ? [] : keys.grantDataKey(store, self)),
    ]
  }

  async #areNodesReady({ sinceMs, confirmed }: Wait, urgency: Urgency): Promise<boolean> {
    const { store, mesh, clock } = this.#components
    if (urgency === 'urgent' && clock.monotonicMs() - sinceMs >= URGENT_WAIT_MS) return true
    const awaited = nodesWithIdentities(store).filter((id) => {
      return !confirmed.has(id) && (urgency === 'planned' || mesh.peer(id)?.reachable !== false)
    })
    const lagging = await laggingNodes(this.#components, awaited)
    for (const id of awaited) if (!lagging.includes(id)) confirmed.add(id)
    return lagging.length === 0
  }
}

function isSettled({ roots }: IdentityAuthority): boolean {
  return roots.length >= ROOTS_IN_USE && roots.every(({ retiring }) => !retiring)
}
