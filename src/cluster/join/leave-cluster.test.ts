import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { withRole } from '../../store/demotion.ts'
import { LEFT_MESSAGE } from '../../store/tables/nodes.ts'
import { nodeDraft } from '../../store/testing/fixtures.ts'
import { Replica, create } from '../../store/testing/replica.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import { handleLeaveRequest } from './leave-cluster.ts'

test('a leaving node is marked as down although another write to its record came first', async (t) => {
  const replica = new Replica()
  const { store } = replica
  const spec = { Role: 'manager', Availability: 'active' } as const
  replica.apply(['m', 'n'].map((id) => create.node(nodeDraft(id, { spec }))))
  const earlierWrites = store
    .list('nodes')
    .flatMap((node) => (node.id === 'n' ? withRole(node, 'worker') : []))
  const proposer: Proposer = {
    propose(actions) {
      replica.apply(earlierWrites.splice(0))
      const result = replica.apply(actions)
      if (result.ok) return Promise.resolve(store)
      return Promise.reject(new SwarmError(result.code, result.message))
    },
  }

  await handleLeaveRequest({ store, proposer }, 'n', undefined)

  t.like(store.get('nodes', 'n'), {
    spec: { Role: 'worker' },
    status: { state: 'down', message: LEFT_MESSAGE },
  })
})
