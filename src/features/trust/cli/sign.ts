/** The commands of `skein trust` that need a signing key: `sign`, `revoke`, `rm` and `publish`. */
import { nameList } from '../../../base/wording.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { parseReference } from '../../../image/oci/reference.ts'
import { DIGEST_PATTERN, type Catalogue } from '../../../trust/tuf/catalogue.ts'
import { digestsOf, withSignature, withoutPath } from '../../../trust/tuf/catalogue-changes.ts'
import { displayName, imagePath, shortDigest } from '../../../trust/tuf/image-paths.ts'
import { timeText } from '../../../trust/tuf/repository.ts'
import { registryAuthHeader } from '../../../cli/client/docker-credentials.ts'
import { CommandError, invalidFlag } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { ORPHANED_FLAG, SIGNING_FLAGS } from '../../../cli/signing/flags.ts'
import { Publisher, fetchRepository } from '../../../cli/signing/publisher.ts'
import {
  RELEASE_PATH_FLAG,
  RELEASE_VERSION_FLAG,
  assertHasTargets,
  isListedPath,
  pathOf,
  readReleases,
  releaseArguments,
  versionPaths,
} from './release-targets.ts'

const REASON_PATTERN = /^\P{C}{0,100}$/u

/** A whole or short image ID, which would otherwise be read as a name. */
const IMAGE_ID_PATTERN = /^(?:sha256:[0-9a-f]+|[0-9a-f]{12,})$/

/** The swarm's catalogue, and the result of merging it with this machine's. */
type Copies = Readonly<Record<'swarm' | 'merged', Catalogue>>

export const sign: Command = {
  usage: '[OPTIONS] [IMAGE[:TAG][@DIGEST]...]',
  short: 'Sign the digest that each tag refers to, the given digest, or a release of Skein',
  minimum: 0,
  flags: [RELEASE_PATH_FLAG, ...SIGNING_FLAGS],
  async run(context, args) {
    assertHasTargets(args, 'sign')
    const publisher = new Publisher(context, args)
    const digests = new Map<string, string>()
    const add = (path: string, digest: string): void => {
      if ((digests.get(path) ?? digest) !== digest) {
        throw new CommandError(`${displayName(path)} is given with two different digests`)
      }
      digests.set(path, digest)
    }
    for (const file of await readReleases(args.list('release'))) add(pathOf(file), file.digest)
    for (const image of args.positionals) {
      add(tagPath(image), parseReference(image).digest ?? (await resolveDigest(context, image)))
    }
    await publishSignatures(context, publisher, digests)
    for (const [path, digest] of digests) context.console.write(`${displayName(path)}@${digest}\n`)
    return 0
  },
}

export const revoke: Command = {
  usage: '[OPTIONS] [NAME|DIGEST...]',
  short: 'Permanently refuse the digest that a tag, release or bundle is signed for, or any digest',
  minimum: 0,
  flags: [
    { name: 'reason', kind: 'string', help: 'Reason to show when the digest is refused' },
    RELEASE_VERSION_FLAG,
    ...SIGNING_FLAGS,
  ],
  async run(context, args) {
    assertHasTargets(args, 'revoke')
    const reason = args.text('reason')?.trim() ?? ''
    if (!REASON_PATTERN.test(reason)) {
      throw invalidFlag('reason', reason, 'must be one line of at most 100 characters')
    }
    const publisher = new Publisher(context, args)
    const remote = await fetchRepository(context)
    const copies = { swarm: remote.catalogue, merged: await publisher.preview(remote) }
    const { versions, files } = await releaseArguments(args)
    const releases = versions.flatMap((version) => versionPaths(copies.merged, version))
    const digests = new Set<string>(files.map(({ digest }) => digest))
    for (const image of [...releases, ...args.positionals])
      digests.add(await digestToRevoke(context, copies, image))
    const revocation = { revokedAt: timeText(context.now()), reason }
    const added = [...digests].map((digest) => [digest, revocation] as const)
    const published = await publisher.publish({
      change: (catalogue) => ({ ...catalogue, revoked: new Map([...added, ...catalogue.revoked]) }),
    })
    const signed = new Set([...published.entries.values()].flatMap(digestsOf))
    for (const digest of digests) {
      context.console.write(`${digest}\n`)
      if (signed.has(digest) || files.some((file) => file.digest === digest)) continue
      context.console.writeError(
        `WARNING: no tag is signed for ${shortDigest(digest)}. It is revoked anyway; make sure ` +
          'that it is a digest (skein images --digests) and not an image ID.\n',
      )
    }
    await warnAboutServices(context, [...digests], 'revoked')
    return 0
  },
}

export const remove: Command = {
  usage: '[OPTIONS] [NAME...]',
  short: 'Remove the signatures of tags, releases or bundles, without revoking them',
  minimum: 0,
  flags: [RELEASE_VERSION_FLAG, ...SIGNING_FLAGS],
  async run(context, args) {
    assertHasTargets(args, 'remove')
    const pinned = args.positionals.find((image) => image.includes('@'))
    if (pinned !== undefined) {
      throw new CommandError(`${pinned}: give only the tag, or use skein trust revoke`)
    }
    const { versions, files } = await releaseArguments(args)
    const named = args.positionals.map((name) => (isListedPath(name) ? name : tagPath(name)))
    let paths: readonly string[] = []
    let removed: readonly string[] = []
    const published = await new Publisher(context, args).publish({
      change(catalogue, serial) {
        const releases = versions.flatMap((version) => versionPaths(catalogue, version))
        paths = [...new Set([...releases, ...files.map(pathOf), ...named])]
        const missing = paths.filter((path) => !catalogue.entries.has(path)).map(displayName)
        if (missing.length > 0) throw new CommandError(`not signed: ${missing.join(', ')}`)
        removed = paths.flatMap((path) => digestsOf(catalogue.entries.get(path)))
        return paths.reduce((result, path) => withoutPath(result, path, serial), catalogue)
      },
    })
    for (const path of paths) context.console.write(`${displayName(path)}\n`)
    const kept = new Set([...published.entries.values()].flatMap(digestsOf))
    const unsigned = removed.filter((digest) => !kept.has(digest))
    await warnAboutServices(context, unsigned, 'unsigned')
    return 0
  },
}

export const publish: Command = {
  usage: '[OPTIONS]',
  short: "Merge this machine's copy of the repository with the swarm's, and renew it",
  minimum: 0,
  maximum: 0,
  flags: [ORPHANED_FLAG, ...SIGNING_FLAGS],
  async run(context, args) {
    await new Publisher(context, args).publish({})
    return 0
  },
}

/** @param digests the digest to sign for each path */
export async function publishSignatures(
  context: CommandContext,
  publisher: Publisher,
  digests: ReadonlyMap<string, string>,
): Promise<void> {
  const signedAt = timeText(context.now())
  await publisher.publish({
    isGrowing: true,
    change: (catalogue, serial) =>
      [...digests].reduce(
        (result, [path, digest]) => withSignature(result, path, { digest, serial, signedAt }),
        catalogue,
      ),
  })
}

export function tagPath(image: string): string {
  const reference = parseReference(image)
  if (IMAGE_ID_PATTERN.test(image) || (reference.digest && reference.tag === undefined)) {
    throw new CommandError(`${image}: a signature needs a name and a tag, such as web:1@sha256:…`)
  }
  return imagePath(reference)
}

export async function resolveDigest(context: CommandContext, image: string): Promise<string> {
  const { Digest, Source, Unconfirmed } = await context.client.request('GET /skein/trust/resolve', {
    query: { image },
    headers: registryAuthHeader(image, context.environment),
  })
  if (!DIGEST_PATTERN.test(Digest)) {
    throw new CommandError(`the manager returned an invalid digest for ${image}`)
  }
  if (Unconfirmed) {
    throw new CommandError(
      `no manager has ${image}, and a worker could give that name to any image; load it on a ` +
        `manager, or add its digest after checking it: ${Digest}`,
    )
  }
  if (Source !== undefined) context.console.writeError(`Image ${image} comes from ${Source}.\n`)
  return Digest
}

/** A revocation is permanent and spreads to other swarms, so a tag must leave no doubt. */
async function digestToRevoke(
  context: CommandContext,
  copies: Copies,
  image: string,
): Promise<string> {
  if (DIGEST_PATTERN.test(image)) return image
  if (image.startsWith('sha256:')) {
    throw new CommandError(`${image}: give the whole digest; see: skein trust ls --no-trunc`)
  }
  const [name = '', listed = ''] = image.split('@')
  if (isListedPath(name) && DIGEST_PATTERN.test(listed)) return listed
  if (isListedPath(image)) {
    const digest = undisputedDigest(copies, image)
    if (digest !== undefined) return digest
    throw new CommandError(`not signed: ${image}`)
  }
  const reference = parseReference(image)
  const signed = reference.digest ?? undisputedDigest(copies, imagePath(reference))
  if (signed !== undefined) return signed
  const digest = await resolveDigest(context, image)
  const { entries } = copies.merged
  const [path] = [...entries].find(([, entry]) => digestsOf(entry).includes(digest)) ?? []
  if (path === undefined) return digest
  throw new CommandError(
    `${image} is not signed, but its digest is signed as ${displayName(path)}; to revoke it ` +
      `under every name, give the digest: ${digest}`,
  )
}

function undisputedDigest({ swarm, merged }: Copies, path: string): string | undefined {
  const [inSwarm, signed] = [swarm, merged].map(({ entries }) => entries.get(path)?.digest)
  if (signed === undefined || (inSwarm ?? signed) === signed) return signed
  throw new CommandError(
    `${displayName(path)} is signed for ${inSwarm} in the swarm, but for ${signed} in this ` +
      "machine's copy; give the digest to revoke",
  )
}

async function warnAboutServices(
  { client, console }: CommandContext,
  digests: readonly string[],
  state: string,
): Promise<void> {
  const names = (await new SwarmApi(client).services())
    .filter(({ Spec }) =>
      digests.includes(Spec.TaskTemplate.ContainerSpec.Image.split('@')[1] ?? ''),
    )
    .map(({ Spec }) => Spec.Name)
  if (names.length === 0) return
  console.writeError(
    `WARNING: the ${state} image is still used by ${nameList(names, 10)}. ` +
      'Running tasks are not stopped, so update or remove each service.\n',
  )
}
