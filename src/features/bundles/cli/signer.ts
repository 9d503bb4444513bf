/**
 * Signs a bundle with the trust directory's key. If the daemon is a manager whose swarm has the
 * same root, the signatures are published there too, which keeps several signers in step.
 */
import { existsSync, statSync } from 'node:fs'
import { isSwarmError } from '../../../base/errors.ts'
import { encodeHead, openBundle, type Bundle, type Manifest } from '../manifest.ts'
import { signaturePath } from '../stack-images.ts'
import { manifestDigest } from '../../../trust/tuf/bundles.ts'
import {
  bundlePath,
  emptyCatalogue,
  withSignature,
  withoutOutdatedPaths,
} from '../../../trust/tuf/catalogue-changes.ts'
import type { Catalogue } from '../../../trust/tuf/catalogue.ts'
import type { SigningKey } from '../../../trust/tuf/keys.ts'
import { releasePath } from '../../../trust/tuf/releases.ts'
import { isSignerTrusted, timeText, verifyRoots } from '../../../trust/tuf/repository.ts'
import type { Repository } from '../../../trust/tuf/repository.ts'
import { extendRoots } from '../../../trust/tuf/root-chain.ts'
import { describeRoot } from '../../../trust/tuf/signing.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, type CommandContext } from '../../../cli/parser/command.ts'
import { YEAR_SECONDS, lifetimeFlag } from '../../../cli/signing/flags.ts'
import { readRoot, readExport, type LocalCopy } from '../../../cli/signing/trust-directory.ts'
import { Publisher, fetchFiles } from '../../../cli/signing/publisher.ts'

/** A manifest without the fields that signing adds. */
export type Draft = Omit<Manifest, 'version' | 'createdAt' | 'expiresAt'>

export interface SignedBundle {
  readonly manifest: Manifest
  readonly digest: string
  readonly head: ReturnType<typeof encodeHead>
}

interface Signer {
  readonly publisher: Publisher
  readonly local: LocalCopy
  readonly key: SigningKey
  readonly isOffline: boolean
  readonly lifetimeSeconds: number
}

/** Finds and unlocks the key, so that a mistake is reported before the images are packed. */
export async function prepareSigner(
  context: CommandContext,
  args: Arguments,
  base: Bundle | undefined,
): Promise<Signer> {
  const lifetimeSeconds = lifetimeFlag(args, 'expires') ?? YEAR_SECONDS
  // Here the flag applies to one bundle, and not to the repository's later versions.
  const publisher = new Publisher(context, args.without('expires'))
  const saved = await publisher.directory.read()
  let local = saved ?? (await startFromRoot(publisher))
  const merge = (other: Repository): LocalCopy => {
    const roots = extendRoots(local.roots, other.files.roots)
    const catalogue = publisher.merge(local, other, verifyRoots(roots))
    return { roots, catalogue, version: Math.max(local.version, other.version) }
  }
  for (const path of args.list('merge')) local = merge(await readRepositoryAt(path))
  const baseRoots = base && sharedRoots(local, base.repository.files.roots)
  if (baseRoots && isSignerTrusted(base.repository, verifyRoots(baseRoots))) {
    local = merge(base.repository)
  }
  const remote = (await isManager(context)) ? await fetchFiles(context) : undefined
  const roots = remote && sharedRoots(local, remote.roots)
  if (roots === undefined && local.version === 0) {
    context.console.writeError(
      'WARNING: this machine has no copy of the trust repository, so a site that has other ' +
        'signatures will refuse the bundle. Add --merge with the newest bundle, if there is one.\n',
    )
  }
  const { signers } = describeRoot(verifyRoots(roots ?? local.roots))
  const key = await publisher.keys.signingKey(signers)
  return { publisher, local, key, isOffline: roots === undefined, lifetimeSeconds }
}

export async function signBundle(
  context: CommandContext,
  { publisher, local, key, isOffline, lifetimeSeconds }: Signer,
  draft: Draft,
): Promise<SignedBundle> {
  const nowMs = context.now()
  const createdAt = timeText(nowMs)
  const expiresAt = timeText(nowMs + lifetimeSeconds * 1000)
  const manifestOf = (version: number): Manifest => ({ version, createdAt, expiresAt, ...draft })
  const { files, version } = await publisher.sign({
    // Another command may have signed while the images were being packed.
    local: await publisher.directory.mergedWith(local),
    key,
    isOffline,
    isGrowing: true,
    minimumLifetimeSeconds: lifetimeSeconds,
    change: (catalogue, serial) => withBundle(catalogue, manifestOf(serial)),
  })
  const manifest = manifestOf(version)
  const text = JSON.stringify(manifest)
  // The longer chain lets a site catch up from an earlier root.
  const roots = extendRoots(local.roots, files.roots)
  const longest = roots.length > files.roots.length ? roots : files.roots
  const head = encodeHead(text, { ...files, roots: longest })
  return { manifest, digest: manifestDigest(text), head }
}

/** Signs a bundle and its contents. */
export function withBundle(catalogue: Catalogue, manifest: Manifest): Catalogue {
  const { name, version: serial, createdAt: signedAt, release = '', content } = manifest
  const targets = [
    ...content.images.map((image) => [signaturePath(image), image.digest] as const),
    ...content.files.map((file) => [releasePath(release, file.name), file.digest] as const),
    [bundlePath(name), manifestDigest(JSON.stringify(manifest))] as const,
  ]
  const signature = { serial, signedAt, bundles: { [name]: serial } }
  const signed = targets.reduce(
    (result, [path, digest]) => withSignature(result, path, { ...signature, digest }),
    catalogue,
  )
  return withoutOutdatedPaths(signed, serial)
}

/** `trust init --root` needs a manager, which a CI job may not have. */
async function startFromRoot({ directory }: Publisher): Promise<LocalCopy> {
  if (!existsSync(directory.rootFile)) {
    throw new CommandError(
      `a bundle must be signed, but ${directory.path} has no root.json. Copy your root.json and ` +
        'signing key there, or create them by running skein trust init against a manager ' +
        '(skein swarm init makes this daemon one)',
    )
  }
  const roots = [await readRoot(directory.rootFile)]
  return { roots, version: 0, catalogue: emptyCatalogue(YEAR_SECONDS) }
}

async function readRepositoryAt(path: string): Promise<Repository> {
  const isExport = statSync(path, { throwIfNoEntry: false })?.isDirectory() === true
  return isExport ? await readExport(path) : (await openBundle(path)).repository
}

/** Returns the combined chain, or undefined if the other repository has a different root. */
export function sharedRoots(
  { roots }: Pick<LocalCopy, 'roots'>,
  other: readonly string[],
): string[] | undefined {
  try {
    const known = extendRoots(roots, other)
    extendRoots(other, known)
    return known
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return undefined
  }
}

async function isManager({ client }: CommandContext): Promise<boolean> {
  const info = (await client.get('/info')) as { Swarm?: { readonly ControlAvailable?: boolean } }
  return info.Swarm?.ControlAvailable === true
}
