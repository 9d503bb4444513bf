/** Reports the nodes that count as ready, although their stored state may be out of date. */
import type { Unconfirmed } from '../../cluster/interfaces.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Problem } from './problem.ts'
import type { ProblemSources } from './store-facts.ts'

/** Without a leader, nothing is confirmed, and the managers' problem already says so. */
export function unconfirmedProblems(
  { swarm }: ProblemSources,
  nodes: readonly Node[],
  unconfirmed: Unconfirmed | undefined,
): Problem[] {
  if (swarm.leaderId() === undefined) return []
  const { nodeId, controlAvailable } = swarm.status()
  const reasonOf = (id: string): string | undefined => {
    if (id === nodeId) {
      return swarm.freshness().isCurrent ? undefined : 'it is catching up with the leader'
    }
    // Only managers keep a link to every node.
    const isLost = controlAvailable && swarm.reachability(id) !== 'reachable'
    return isLost ? 'it is not responding, but has not been marked as down' : undefined
  }
  return nodes.flatMap(({ id, status, description: { hostname } }) => {
    const Reason = unconfirmed?.get(id) ?? reasonOf(id)
    if (Reason === undefined || status.state !== 'ready') return []
    const Advice = `if this lasts, check the network, the disk and the log on ${hostname}`
    return [
      {
        Kind: 'node-unconfirmed',
        SubjectID: id,
        Subject: hostname,
        State: 'unknown',
        Reason,
        Advice,
      },
    ]
  })
}
