/**
 * The gate of everything that reads or changes the cluster: only a manager answers, with Docker's
 * refusals. Reads come from this manager's replica, also when there is no leader; writes need one.
 */
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import type { Action, ProposeOptions, Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { ApiComponents, SwarmContext } from '../ports.ts'
import type { ApiRequest } from '../http/request.ts'
import { NOT_IN_SWARM_TEXT, WORKER_TEXT } from '../http/status.ts'

/** To read. @throws NOT_MANAGER, or why this node takes no part */
export function requireManager(components: ApiComponents): Omit<SwarmContext, 'proposer'> {
  return managerContext(components)
}

/** The replica, and the way to change it in the name of who made a request. */
export interface Writer {
  readonly store: StoreView
  /**
   * With the request's id, so that its retry takes effect once. What takes several transactions
   * numbers them from 0.
   */
  readonly propose: (actions: readonly Action[], part?: number) => Promise<void>
  /**
   * Proposes what `derive` makes of the store, again when the swarm itself wrote the object in the
   * meantime: only users' changes get in one another's way.
   */
  readonly change: (derive: () => readonly Action[]) => Promise<void>
}

/** To write. @throws as {@link requireManager} */
export function requireWriter(
  components: ApiComponents,
  request: ApiRequest,
  options: Pick<ProposeOptions, 'minimumFormat'> = {},
): Writer {
  const { store, nodeId, proposer } = managerContext(components)
  const { requestId, signal, asker } = request
  const origin = { ...asker, nodeId }
  const propose = async (actions: readonly Action[], part = 0): ReturnType<Proposer['propose']> => {
    const id = part === 0 ? requestId : identifierFrom('part', `${requestId} ${part}`)
    return await proposer.propose(actions, { ...options, requestId: id, signal, origin })
  }
  return {
    store,
    propose: async (actions, part) => {
      await propose(actions, part)
    },
    change: async (derive) => {
      let part = 0
      const proposeNext: Proposer['propose'] = async (actions) =>
        actions.length === 0 ? { index: store.index } : await propose(actions, part++)
      await proposeContended({ propose: proposeNext }, derive)
    },
  }
}

function managerContext(components: ApiComponents): SwarmContext {
  const context = components.context()
  const { failure, controlAvailable } = components.swarm.status()
  if (failure !== undefined) throw failure
  if (context === undefined) throw new SwarmError('NOT_MANAGER', NOT_IN_SWARM_TEXT)
  if (!controlAvailable) throw new SwarmError('NOT_MANAGER', WORKER_TEXT)
  return context
}
