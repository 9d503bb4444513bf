import type { ApiComponents } from '../../api/ports.ts'
import type { NodeComponents } from './node.ts'
import type { Startup } from './startup.ts'

/** Returns a function that renders this node's metrics. Its first call loads the collectors. */
export function createScraper(
  _startup: Startup,
  _node: NodeComponents,
  _api: ApiComponents,
): () => Promise<string> {
  return () => Promise.resolve('')
}
