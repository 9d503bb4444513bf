/** Lets a simulated swarm, which has no keys, store sealed content in clear text. */
import { DecryptedStore } from '../../cluster/keys/decrypted-store.ts'
import type { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { CONTENT } from '../../store/tables/secrets.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

export function withoutEncryption(swarm: FakeSwarm): { store: StoreView; proposer: Proposer } {
  const store = new DecryptedStore(swarm.store, {
    decryptSecret: (object: { box: Uint8Array }) => ({ ...object, [CONTENT]: object.box }),
    decryptService: (service: object) => service,
    decryptTask: (task: object) => task,
  } as never)
  const propose: Proposer['propose'] = (actions, options) =>
    swarm.propose(actions.map(sealed), options)
  return { store, proposer: { propose } }
}

function sealed(action: Action): Action {
  if (!('object' in action) || !(CONTENT in action.object)) return action
  const object = { ...action.object, keyId: 'k', box: action.object[CONTENT] }
  return { ...action, object } as Action
}
