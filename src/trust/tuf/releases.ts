/**
 * Releases of Skein in the trust repository. Each executable has a path such as
 * `releases/1.2.3/linux-x64`, so its signature covers its version and architecture. Unlike an
 * image, it is accepted only with the digest that the path was last signed for.
 */
import { preconditionError } from '../../base/errors.ts'
import { compareVersions } from '../../formats/semver.ts'
import type { StoreView } from '../../store/view.ts'
import type { Catalogue } from './catalogue.ts'
import { shortDigest } from './image-paths.ts'
import { expiryProblem, readRepository } from './repository.ts'
import { revocationReason } from './verify-image.ts'

export const ARCHITECTURES = ['x64', 'arm64'] as const

export type Architecture = (typeof ARCHITECTURES)[number]

export interface Release {
  readonly version: string
  /** The digest of the executable, by architecture. */
  readonly digests: Readonly<Partial<Record<string, string>>>
}

/** One executable of a release. */
export interface Executable {
  readonly version: string
  readonly architecture: string
  readonly digest: string
}

export function releasePath(version: string, architecture: string): string {
  return `releases/${version}/linux-${architecture}`
}

/** Returns the signed paths of a version, one for each architecture. */
export function signedReleasePaths({ entries }: Catalogue, version: string): string[] {
  return [...entries.keys()].filter((path) => path.startsWith(releasePath(version, '')))
}

export function executableName({ version, architecture }: Omit<Executable, 'digest'>): string {
  return `release ${version} for linux-${architecture}`
}

/** Returns why the catalogue does not vouch for an executable, or undefined if it does. */
export function releaseProblem(catalogue: Catalogue, executable: Executable): string | undefined {
  const { version, architecture, digest } = executable
  const name = executableName(executable)
  const revocation = revocationReason(catalogue, digest)
  if (revocation !== undefined) return `${name}: ${revocation}`
  const entry = catalogue.entries.get(releasePath(version, architecture))
  if (entry === undefined) {
    return `${name} is not signed; sign it with: skein trust sign --release PATH`
  }
  if (entry.digest === digest) return undefined
  const cause = entry.superseded.includes(digest)
    ? 'another build of this version has been signed since'
    : 'the file was changed or rebuilt after it was signed'
  return (
    `${name}: digest ${shortDigest(digest)} does not match the signed digest ` +
    `${shortDigest(entry.digest)}; ${cause}`
  )
}

/**
 * A manager's check of a release. It accepts its own version, which other nodes may still lack.
 * @throws FAILED_PRECONDITION, INVALID_ARGUMENT
 */
export function assertReleaseAccepted(
  store: Pick<StoreView, 'get'>,
  { version, digests }: Release,
  { nowMs, runningVersion }: { readonly nowMs: number; readonly runningVersion: string },
): void {
  if (compareVersions(version, runningVersion) < 0) {
    throw preconditionError(
      `release ${version} is older than ${runningVersion}, which this manager runs`,
    )
  }
  const repository = readRepository(store)
  if (repository === undefined) {
    throw preconditionError(
      `release ${version} is not signed, because the swarm has no trust repository; run ` +
        'skein trust init, and then skein trust sign --release PATH',
    )
  }
  const problems = Object.entries(digests).map(([architecture, digest = '']) =>
    releaseProblem(repository.catalogue, { version, architecture, digest }),
  )
  if (problems.length === 0) throw preconditionError(`release ${version} has no executables`)
  const problem = problems.find((text) => text !== undefined) ?? expiryProblem(repository, nowMs)
  if (problem !== undefined) throw preconditionError(problem)
}
