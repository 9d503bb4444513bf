/**
 * Guards every request that reads or changes the cluster. Only managers serve these requests; other
 * nodes return the same errors as Docker. Reads use this manager's replica and work without a
 * leader, but writes need a leader.
 */
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import type { Action, ProposeOptions, Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { ApiComponents } from '../components.ts'
import type { SwarmContext } from '../../cluster/interfaces.ts'
import type { ApiRequest } from '../../http/request.ts'
import { NOT_IN_SWARM_TEXT, WORKER_TEXT } from '../../http/status.ts'

export type ManagerComponents = Pick<ApiComponents, 'swarm' | 'context'>

/**
 * Returns the replica for reading.
 * @throws NOT_MANAGER, or the error that keeps this node from participating
 */
export function requireManager(components: ManagerComponents): Omit<SwarmContext, 'proposer'> {
  return managerContext(components)
}

/** Gives access to the replica and proposes changes on behalf of the requester. */
export interface Writer {
  readonly store: StoreView
  /**
   * Proposes the actions under the request ID, so that a retried request takes effect only once. A
   * request that needs several transactions numbers them from 0 in `part`.
   */
  readonly propose: (actions: readonly Action[], part?: number) => Promise<void>
  /**
   * Proposes the actions that `derive` computes from the store, and retries if the swarm itself
   * modified the object in the meantime. A conflict is therefore reported only between changes made
   * by users. A request may call this several times.
   */
  readonly change: (derive: () => readonly Action[]) => Promise<void>
}

/** Returns a writer for the request. @throws as {@link requireManager} */
export function requireWriter(
  components: ManagerComponents,
  request: ApiRequest,
  options: Pick<ProposeOptions, 'minimumFormat'> = {},
): Writer {
  const { store, nodeId, proposer } = managerContext(components)
  const { requestId, signal, requester } = request
  const origin = { ...requester, nodeId }
  const propose = async (actions: readonly Action[], part = 0): ReturnType<Proposer['propose']> => {
    const id = part === 0 ? requestId : identifierFrom('part', `${requestId} ${part}`)
    if (request.key !== undefined) await request.key.admitActions(actions)
    return await proposer.propose(actions, { ...options, requestId: id, signal, origin })
  }
  let nextPart = 0
  const proposeNext: Proposer['propose'] = async (actions) =>
    actions.length === 0 ? { index: store.index } : await propose(actions, nextPart++)
  return {
    store,
    propose: async (actions, part) => {
      await propose(actions, part)
    },
    change: async (derive) => {
      await proposeContended({ propose: proposeNext }, derive)
    },
  }
}

/** For writes that record a result, which no user has chosen. @throws as {@link requireManager} */
export function managerContext(components: ManagerComponents): SwarmContext {
  const context = components.context()
  const { failure, controlAvailable } = components.swarm.status()
  if (failure !== undefined) throw failure
  if (context === undefined) throw new SwarmError('NOT_MANAGER', NOT_IN_SWARM_TEXT)
  if (!controlAvailable) throw new SwarmError('NOT_MANAGER', WORKER_TEXT)
  return context
}
