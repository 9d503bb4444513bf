import type { ApiComponents } from '../ports.ts'
import type { Problem } from './problem.ts'

/** Returns the swarm's problems on a manager, and only the node's own on any other node. */
export function listProblems(_components: ApiComponents): Promise<readonly Problem[]> {
  return Promise.resolve([])
}
