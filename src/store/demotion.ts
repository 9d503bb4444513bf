/**
 * A demotion has two steps. First, a user changes the node's role. Then the leader removes the
 * node's vote, as soon as the quorum allows, followed by its certificate
 * (`cluster/roles/role-steps.ts`). Until that is done, the swarm may depend on the node, so the
 * node must not leave or be removed.
 */
import type { Clock } from '../base/clock.ts'
import type { Node } from './tables/nodes.ts'
import type { UpdateAction } from './transactions/transaction.ts'
import type { StoreView } from './view.ts'
import { untilStore } from './until-store.ts'
import { demotedSpec } from './specs/node-labels.ts'

/** Timeout for the leader's steps, which may include a leadership transfer. */
const DEMOTION_TIMEOUT_MS = 10_000

/** Returns the action that updates `node` to `role`. */
export function withRole({ meta, ...node }: Node, role: Node['spec']['Role']): UpdateAction {
  const spec = role === 'worker' ? demotedSpec(node.spec) : { ...node.spec, Role: role }
  const object = { ...node, spec }
  return { type: 'update', table: 'nodes', object, version: meta.version }
}

/**
 * Waits for the leader to finish demoting a node, if a demotion is in progress. Returns false if
 * the node may still have its vote after the timeout. Callers with access to Raft pass `isVoter`,
 * because an older leader may remove the certificate before the vote.
 */
export async function waitForDemotion(
  { store, clock }: { readonly store: StoreView; readonly clock: Clock },
  nodeId: string,
  isVoter: () => boolean = () => false,
): Promise<boolean> {
  const isComplete = (): boolean => {
    const node = store.get('nodes', nodeId)
    return node?.spec.Role !== 'worker' || (node.certificate === undefined && !isVoter())
  }
  return await untilStore({ store, clock }, DEMOTION_TIMEOUT_MS, isComplete)
}
