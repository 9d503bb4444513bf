/**
 * A node's own check of a release, which uses no clock. The request carries the swarm's metadata,
 * because the replica of a node that was offline may be stale, and unable to catch up.
 */
import { SwarmError, preconditionError } from '../../base/errors.ts'
import type { RepositoryFiles } from '../../store/tables/trust.ts'
import type { StoreView } from '../../store/view.ts'
import { releaseProblem, type Executable } from '../../trust/tuf/releases.ts'
import { readRepository, verifyRepository } from '../../trust/tuf/repository.ts'
import { extendRoots } from '../../trust/tuf/root-chain.ts'
import { revocationReason } from '../../trust/tuf/verify-image.ts'

export interface Replica {
  readonly store: Pick<StoreView, 'get'>
  /** Whether the replica is keeping up with a leader. */
  readonly isCurrent: boolean
}

/** @throws FAILED_PRECONDITION, INVALID_ARGUMENT */
export function assertSigned(
  { store, isCurrent }: Replica,
  metadata: RepositoryFiles,
  executable: Executable,
): void {
  const known = readRepository(store)
  // A stale node takes its first root from a manager, exactly as it would through the log.
  if (known === undefined && isCurrent) throw preconditionError('this node has no trust repository')
  const roots = chainFrom(known?.files.roots, metadata.roots)
  const offered = verifyRepository({ ...metadata, roots })
  const repository = known !== undefined && known.version >= offered.version ? known : offered
  // A stolen signing key cannot take back a revocation that this node has seen.
  const isRevoked = known && revocationReason(known.catalogue, executable.digest) !== undefined
  const problem = releaseProblem((isRevoked ? known : repository).catalogue, executable)
  if (problem !== undefined) throw preconditionError(problem)
}

function chainFrom(trusted: readonly string[] = [], offered: readonly string[]): string[] {
  try {
    return extendRoots(trusted, offered)
  } catch (cause) {
    throw new SwarmError(
      'FAILED_PRECONDITION',
      "the release's trust root does not descend from the one that this node knows; if the " +
        'repository was reset while the node was offline, use skein machine upgrade',
      { cause },
    )
  }
}
