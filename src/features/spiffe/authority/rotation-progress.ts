/** Finds the nodes that a rotation is waiting for. */
import { isSwarmError } from '../../../base/errors.ts'
import { readAuthority, signerOf } from '../../../store/spiffe-authority.ts'
import { isTerminal } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import { PROGRESS_METHOD } from '../methods.ts'
import { isIssuedBy } from '../trust-bundle.ts'
import type { Loopback } from '../../../mesh/loopback.ts'

const PROGRESS_TIMEOUT_MS = 2_000

export interface ProgressComponents {
  readonly store: StoreView
  /** Sends a request to any node, including this one. */
  readonly request: Loopback['request']
}

/** Returns the nodes that run a task with an identity, or are about to. */
export function nodesWithIdentities(store: StoreView): readonly string[] {
  const hasIdentity = (nodeId: string): boolean =>
    store.find('tasks', 'nodeId', nodeId).some(({ spec, status }) => {
      return spec.RunOptions?.identity !== undefined && !isTerminal(status.state)
    })
  return store.list('nodes').flatMap(({ id }) => (hasIdentity(id) ? [id] : []))
}

/** Returns those of `nodeIds` that do not confirm that they are up to date. */
export async function laggingNodes(
  { store, request }: ProgressComponents,
  nodeIds: readonly string[] = nodesWithIdentities(store),
): Promise<readonly string[]> {
  const body = { version: readAuthority(store)?.meta.version ?? 0 }
  const confirms = async (id: string): Promise<boolean> => {
    try {
      return await request(id, PROGRESS_METHOD, body, { timeoutMs: PROGRESS_TIMEOUT_MS })
    } catch (error) {
      if (isSwarmError(error)) return false
      throw error
    }
  }
  const answers = await Promise.all(nodeIds.map(confirms))
  return nodeIds.filter((_id, position) => answers[position] !== true)
}

/**
 * Answers the request of {@link laggingNodes}: whether this node has that version of the bundle,
 * and all its certificates are from the root that signs.
 */
export function isUpToDate(
  store: StoreView,
  version: number,
  certificates: readonly Uint8Array[],
): boolean {
  const authority = readAuthority(store)
  const signer = authority && signerOf(authority)
  if (authority === undefined || signer === undefined) return false
  if (authority.meta.version < version) return false
  return certificates.every((certificate) => isIssuedBy(certificate, signer.certificate))
}
