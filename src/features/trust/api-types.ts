/** The bodies of `/skein/trust`. */
import type { RepositoryFiles } from '../../store/tables/trust.ts'

export interface RepositoryJson {
  readonly Roots: readonly string[]
  readonly Timestamp: string
  readonly Snapshot: string
  readonly Targets: string
}

export interface TrustJson {
  /** Null if the swarm has no repository. */
  readonly Repository: RepositoryJson | null
}

export interface ResolvedJson {
  readonly Digest: string
  /** The registry that resolved a short name. */
  readonly Source?: string | undefined
  /** Set if only a worker, or this node's cache of other nodes' images, has the name. */
  readonly Unconfirmed: boolean
}

export interface VerificationJson {
  readonly Image: string
  readonly Digest: string
  readonly Verified: boolean
  /** The signer if the image is verified, and otherwise the reason why not. */
  readonly Detail: string
}

export function repositoryJson(files: RepositoryFiles): RepositoryJson {
  const { roots, timestamp, snapshot, targets } = files
  return { Roots: roots, Timestamp: timestamp, Snapshot: snapshot, Targets: targets }
}

export function repositoryFiles(json: RepositoryJson): RepositoryFiles {
  const { Roots, Timestamp, Snapshot, Targets } = json
  return { roots: Roots, timestamp: Timestamp, snapshot: Snapshot, targets: Targets }
}
