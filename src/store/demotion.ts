/**
 * A demotion takes two steps. A user changes the node's role; then the leader removes its vote, as
 * soon as that does not cost the quorum, and finally its certificate
 * (`cluster/roles/role-steps.ts`). Until then the swarm may depend on the node, so it must not be
 * removed or leave.
 */
import type { Clock } from '../base/clock.ts'
import type { Node } from './tables/nodes.ts'
import type { UpdateAction } from './transactions/transaction.ts'
import type { StoreView } from './view.ts'

/** Longest wait for the leader's part, which may include handing leadership over. */
const DEMOTION_TIMEOUT_MS = 10_000

/** The action that writes `node` back with `role`. */
export function withRole({ meta, ...node }: Node, role: Node['spec']['Role']): UpdateAction {
  const object = { ...node, spec: { ...node.spec, Role: role } }
  return { type: 'update', table: 'nodes', object, version: meta.version }
}

/**
 * Waits for the leader to finish the demotion of a node, if one is under way. Returns false when
 * the node may still have its vote after the timeout. `votes` asks Raft, for callers that can:
 * a leader of release 0.1.0 may remove the certificate before the vote.
 */
export async function waitForDemotion(
  { store, clock }: { readonly store: StoreView; readonly clock: Clock },
  nodeId: string,
  votes: () => boolean = () => false,
): Promise<boolean> {
  const isOver = (): boolean => {
    const node = store.get('nodes', nodeId)
    return node?.spec.Role !== 'worker' || (node.certificate === undefined && !votes())
  }
  if (isOver()) return true
  const done = Promise.withResolvers<void>()
  const timer = clock.after(DEMOTION_TIMEOUT_MS, done.resolve)
  const undo = store.onCommit(() => {
    if (isOver()) done.resolve()
  })
  await done.promise
  timer.cancel()
  undo()
  return isOver()
}
