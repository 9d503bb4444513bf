/** A repository's files as they appear in the bodies of the API. */
import type { RepositoryFiles } from '../../store/tables/trust.ts'

/** The metadata files of a TUF repository. Each string is the JSON text of one file. */
export interface RepositoryJson {
  readonly Roots: readonly string[]
  readonly Timestamp: string
  readonly Snapshot: string
  readonly Targets: string
}

export function repositoryJson(files: RepositoryFiles): RepositoryJson {
  const { roots, timestamp, snapshot, targets } = files
  return { Roots: roots, Timestamp: timestamp, Snapshot: snapshot, Targets: targets }
}

export function repositoryFiles(json: RepositoryJson): RepositoryFiles {
  const { Roots, Timestamp, Snapshot, Targets } = json
  return { roots: Roots, timestamp: Timestamp, snapshot: Snapshot, targets: Targets }
}
