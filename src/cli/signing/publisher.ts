/**
 * Signs and publishes the next version of a swarm's repository. It verifies the swarm's copy
 * against the root that this machine has pinned, merges it with the local copy and applies the
 * command's change. If another signer publishes first, it starts again.
 */
import { repositoryFiles, repositoryJson } from '../../trust/tuf/repository-json.ts'
import { nameList } from '../../base/wording.ts'
import { ApiError } from '../../client/connection.ts'
import { REPOSITORY_BYTES_MAX, repositoryBytes } from '../../store/tables/trust.ts'
import type { RepositoryFiles } from '../../store/tables/trust.ts'
import type { Catalogue } from '../../trust/tuf/catalogue.ts'
import {
  conflictingPaths,
  differingPaths,
  mergeCatalogues,
  newRevocations,
} from '../../trust/tuf/catalogue-changes.ts'
import { displayName, shortDigest } from '../../trust/tuf/image-paths.ts'
import {
  VERSION_STEP_MAX,
  isSignerTrusted,
  parseRoot,
  timeText,
  verifyRepository,
  verifyRoots,
  type Repository,
} from '../../trust/tuf/repository.ts'
import { extendRoots } from '../../trust/tuf/root-chain.ts'
import { describeRoot, signCatalogue } from '../../trust/tuf/signing.ts'
import type { SigningKey } from '../../trust/tuf/keys.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, type CommandContext } from '../parser/command.ts'
import { lifetimeFlag, orphanedFlag } from './flags.ts'
import { KeyRing } from './key-ring.ts'
import { TrustDirectory, type LocalCopy } from './trust-directory.ts'

/** One signer wins each round, so this many can publish at the same moment. */
const ATTEMPTS_MAX = 20

/** Signatures may not fill the repository, so that there is always room for revocations. */
const SIGNATURE_BYTES_MAX = 0.75 * REPOSITORY_BYTES_MAX

const NO_REPOSITORY = 'the swarm has no trust repository; create one with: skein trust init'

export interface Publication {
  /** Defaults to the copy in the trust directory. */
  readonly local?: LocalCopy
  /** Defaults to one of this machine's signing keys. */
  readonly key?: SigningKey | undefined
  /** Whether the swarm must not have a repository yet. */
  readonly isFirst?: boolean
  readonly change?: (catalogue: Catalogue, serial: number) => Catalogue
  /** Whether the change adds signatures. */
  readonly isGrowing?: boolean
  /** Whether to sign the local copy without a swarm. */
  readonly isOffline?: boolean
  /** Extends the expiry of this one version, if the repository's lifetime is shorter. */
  readonly minimumLifetimeSeconds?: number
}

type Signed = Pick<Repository, 'files' | 'version' | 'catalogue'>

export async function fetchFiles({ client }: CommandContext): Promise<RepositoryFiles | undefined> {
  const { Repository: json } = await client.request('GET /skein/trust')
  return json === null ? undefined : repositoryFiles(json)
}

/** Returns the swarm's repository, verified against its own root. @throws CommandError */
export async function fetchRepository(context: CommandContext): Promise<Repository> {
  const files = await fetchFiles(context)
  if (files === undefined) throw new CommandError(NO_REPOSITORY)
  return verifyRepository(files)
}

export class Publisher {
  readonly directory: TrustDirectory
  readonly keys: KeyRing
  readonly #context: CommandContext
  readonly #lifetimeSeconds: number | undefined
  readonly #orphaned: 'keep' | 'drop' | undefined

  constructor(context: CommandContext, args: Arguments) {
    this.#context = context
    this.#lifetimeSeconds = lifetimeFlag(args, 'expires')
    this.#orphaned = orphanedFlag(args)
    this.directory = new TrustDirectory(context, args)
    this.keys = new KeyRing(context, args, this.directory.path)
  }

  /** Without a pinned root, a compromised manager could choose what is signed. */
  async localCopy(): Promise<LocalCopy> {
    const local = await this.directory.read()
    if (local !== undefined) return local
    throw new CommandError(
      `${this.directory.path} has no root; get root.json from the repository's owner, ` +
        'and run: skein trust init --root root.json',
    )
  }

  /** Returns the catalogue that publishing to a swarm with `remote` would start from. */
  async preview(remote: Repository): Promise<Catalogue> {
    const local = await this.localCopy()
    return this.merge(local, remote, verifyRoots(extendRoots(local.roots, remote.files.roots)))
  }

  /** Returns the published catalogue. */
  async publish(publication: Publication): Promise<Catalogue> {
    return (await this.sign(publication)).catalogue
  }

  /** Like `publish`, but also returns the signed files. */
  async sign(publication: Publication): Promise<Signed> {
    for (let attempt = 1; ; attempt += 1) {
      try {
        return await this.#attempt(publication)
      } catch (error) {
        const isContended = error instanceof ApiError && error.status === 409
        if (!isContended || attempt === ATTEMPTS_MAX) throw error
      }
    }
  }

  /** @throws CommandError if the swarm has orphaned changes and the user has not chosen yet */
  merge(local: LocalCopy, remote: Repository, root: Repository['root']): Catalogue {
    const merged = mergeCatalogues(local.catalogue, remote.catalogue)
    if (isSignerTrusted(remote, root)) {
      const { lifetimeSeconds } = (remote.version > local.version ? remote : local).catalogue
      return { ...merged, lifetimeSeconds }
    }
    // Anyone can invent a predecessor for a root, so it does not show that a key was ever valid.
    const { version } = remote.root.signed
    if (local.roots.every((text) => parseRoot(text).signed.version > version)) {
      throw new CommandError(
        `the swarm's root (version ${version}) is older than any that this machine has, so its ` +
          'repository cannot be verified; run skein trust publish on a machine that has that root',
      )
    }
    if (remote.version - local.version > VERSION_STEP_MAX) {
      throw new CommandError(
        `a removed key has raised the swarm's version to ${remote.version}; see skein trust reset`,
      )
    }
    const removals = [...merged.removed.keys()].filter((path) => {
      return merged.removed.get(path) !== local.catalogue.removed.get(path)
    })
    const paths = new Set([...differingPaths(local.catalogue, merged), ...removals])
    const lines = [
      ...[...paths].map((path) => {
        return `  ${displayName(path)} ${merged.entries.get(path)?.digest ?? '(removed)'}`
      }),
      ...newRevocations(local.catalogue, merged).map(
        (digest) => `  ${digest} (revoked; kept either way)`,
      ),
    ]
    if (lines.length === 0) return local.catalogue
    if (this.#orphaned === 'keep') return merged
    if (this.#orphaned === 'drop') return { ...local.catalogue, revoked: merged.revoked }
    const command = this.#context.client.command === 'trust rotate' ? 'rotate' : 'publish'
    throw new CommandError(
      `only a key that the new root removes vouches for these changes:\n${lines.join('\n')}\n` +
        `Check them, and run skein trust ${command} with --orphaned keep or --orphaned drop.`,
    )
  }

  async #attempt(publication: Publication): Promise<Signed> {
    const context = this.#context
    const remote = await this.#fetchBase(publication)
    const local = publication.local ?? (await this.localCopy())
    const [remoteRoots, remoteVersion] = remote ? [remote.files.roots, remote.version] : [[], 0]
    const known = extendRoots(local.roots, remoteRoots)
    const roots = extendRoots(remoteRoots, known)
    const root = verifyRoots(roots)
    const merged = remote === undefined ? local.catalogue : this.merge(local, remote, root)
    const version = Math.max(local.version, remoteVersion) + 1
    const changed = publication.change?.(merged, version) ?? merged
    const lifetimeSeconds = this.#lifetimeSeconds ?? changed.lifetimeSeconds
    const catalogue = { ...changed, lifetimeSeconds }

    const { files, expiry } = await this.#signFiles({ roots, version, catalogue }, publication)
    const isOnline = publication.isOffline !== true
    const body = { ...repositoryJson(files), BaseVersion: remoteVersion }
    if (isOnline) await context.client.request('POST /skein/trust', { body })
    await this.directory.save({ roots: known, version, catalogue })

    if (remote !== undefined) this.#reportMerge(local.catalogue, remote.catalogue, merged)
    const report = `Published version ${version}, which is valid until ${expiry}.\n`
    if (isOnline) context.console.writeError(report)
    return { files, version, catalogue }
  }

  async #fetchBase({ isFirst, isOffline }: Publication): Promise<Repository | undefined> {
    return isFirst === true || isOffline === true ? undefined : await fetchRepository(this.#context)
  }

  async #signFiles(
    { roots, version, catalogue }: LocalCopy,
    { key: given, isGrowing, minimumLifetimeSeconds = 0 }: Publication,
  ): Promise<{ readonly files: RepositoryFiles; readonly expiry: string }> {
    const key = given ?? (await this.keys.signingKey(describeRoot(verifyRoots(roots)).signers))
    const lifetimeMs = Math.max(minimumLifetimeSeconds, catalogue.lifetimeSeconds) * 1000
    const expiresMs = this.#context.now() + lifetimeMs
    // The catalogue's own lifetime counts from this moment.
    const nowMs = expiresMs - catalogue.lifetimeSeconds * 1000
    const files = { roots, ...signCatalogue(catalogue, { version, nowMs, key }) }
    if (isGrowing === true && repositoryBytes(files) > SIGNATURE_BYTES_MAX) {
      throw new CommandError('the trust repository is full; remove old tags with skein trust rm')
    }
    return { files, expiry: timeText(expiresMs).slice(0, 10) }
  }

  #reportMerge(local: Catalogue, remote: Catalogue, merged: Catalogue): void {
    const { console } = this.#context
    const revocations = newRevocations(remote, merged)
    const carried = [
      ...differingPaths(remote, merged).map(displayName),
      ...revocations.map((digest) => `the revocation of ${shortDigest(digest)}`),
    ]
    if (carried.length > 0) {
      console.writeError(`Updated from this machine's copy: ${nameList(carried, 10)}.\n`)
    }
    for (const path of conflictingPaths(local, remote)) {
      const digest = merged.entries.get(path)?.digest
      if (digest === undefined) continue
      console.writeError(
        `WARNING: two signers signed ${displayName(path)} independently, and the merge chose ` +
          `${shortDigest(digest)}. If that is wrong, sign the tag again.\n`,
      )
    }
  }
}
