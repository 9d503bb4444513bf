/** The commands of `skein trust` that only read: `ls`, `info` and `verify`. */
import { ApiError } from '../../../client/connection.ts'
import { digestsOf } from '../../../trust/tuf/catalogue-changes.ts'
import { displayName, shortDigest } from '../../../trust/tuf/image-paths.ts'
import { shortKeyId } from '../../../trust/tuf/keys.ts'
import { releaseProblem } from '../../../trust/tuf/releases.ts'
import { expiryProblem } from '../../../trust/tuf/repository.ts'
import { describeRoot, type ListedKey } from '../../../trust/tuf/signing.ts'
import { registryAuthHeader } from '../../../cli/client/docker-credentials.ts'
import { agoText, byName } from '../../../cli/output/human.ts'
import { isTable, printRows } from '../../../cli/output/table.ts'
import { FORMAT_FLAG, NO_TRUNC_FLAG, QUIET_FLAG } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { fetchRepository } from '../../../cli/signing/publisher.ts'
import { RELEASE_PATH_FLAG, assertHasTargets, pathOf, readReleases } from './release-targets.ts'

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List signed tags, releases and bundles, and revoked digests',
  minimum: 0,
  maximum: 0,
  flags: [
    { name: 'all', short: 'a', kind: 'boolean', help: 'Also show superseded digests' },
    FORMAT_FLAG,
    NO_TRUNC_FLAG,
    { ...QUIET_FLAG, help: 'Only display references, with their digests' },
  ],
  async run(context, args) {
    const { entries, revoked } = (await fetchRepository(context)).catalogue
    const signed = [...entries].flatMap(([path, entry]) =>
      digestsOf(entry).map((digest) => ({
        name: displayName(path),
        digest,
        signedAt: digest === entry.digest ? entry.signedAt : undefined,
      })),
    )
    const named = new Set(signed.map(({ digest }) => digest))
    const unnamed = [...revoked.keys()].filter((digest) => !named.has(digest))
    const isShort = isTable(args) && !args.flag('no-trunc')
    const rows = [
      ...signed.toSorted((a, b) => byName(a.name, b.name)),
      ...unnamed.map((digest) => ({ name: '', digest, signedAt: undefined })),
    ].map(({ name, digest, signedAt }) => {
      const revocation = revoked.get(digest)
      const time = revocation?.revokedAt ?? signedAt
      const signatureStatus = signedAt === undefined ? 'superseded' : 'signed'
      return {
        Name: name || '<none>',
        Digest: isShort ? shortDigest(digest) : digest,
        Reference: name === '' ? digest : `${name}@${digest}`,
        Status: revocation === undefined ? signatureStatus : 'revoked',
        Since: time === undefined ? '' : agoText(time, context.now()),
        Reason: revocation?.reason ?? '',
      }
    })
    const shown = rows.filter(({ Status }) => args.flag('all') || Status !== 'superseded')
    const fields = ['Name', 'Digest', 'Status', 'Since', 'Reason']
    const columns = fields.map((field) => [field.toUpperCase(), field] as const)
    await printRows(context, shown, { args, identifier: 'Reference', columns })
    return 0
  },
}

export const info: Command = {
  usage: '',
  short: "Show the version, expiry and keys of the swarm's trust repository",
  minimum: 0,
  maximum: 0,
  flags: [],
  async run(context) {
    const { root, version, expires, catalogue } = await fetchRepository(context)
    const { rootKeys, threshold, signers } = describeRoot(root)
    const lines = [
      `Version:         ${version}`,
      `Expires:         ${expires}`,
      `Signed names:    ${catalogue.entries.size}`,
      `Revoked digests: ${catalogue.revoked.size}`,
      `Signing keys:    ${keyList(signers)}`,
      `Root version:    ${root.signed.version}`,
      `Root expires:    ${root.signed.expires}`,
      `Root keys:       ${keyList(rootKeys)}`,
      `Root threshold:  ${threshold} of ${rootKeys.length}`,
    ]
    context.console.write(`${lines.join('\n')}\n`)
    return 0
  },
}

export const verify: Command = {
  usage: '[OPTIONS] [IMAGE...]',
  short: "Check images or releases against the trust repository and the policy's cosign keys",
  minimum: 0,
  flags: [RELEASE_PATH_FLAG],
  async run(context, args) {
    assertHasTargets(args, 'verify')
    const { client, console, environment } = context
    let exitCode = (await verifyReleases(context, args.list('release'))) ? 0 : 1
    for (const image of args.positionals) {
      try {
        const options = { query: { image }, headers: registryAuthHeader(image, environment) }
        const result = await client.request('GET /skein/trust/verify', options)
        const { Verified, Digest, Detail } = result
        if (Verified) {
          console.write(`${image.replace(/@.*/, '')}@${Digest} is signed by ${Detail}\n`)
          continue
        }
        console.writeError(`image ${image} is not trusted: ${Detail}\n`)
      } catch (error) {
        if (!(error instanceof ApiError)) throw error
        console.writeError(`Error response from daemon: ${error.message}\n`)
      }
      exitCode = 1
    }
    return exitCode
  },
}

/** Returns whether every executable is signed. */
async function verifyReleases(context: CommandContext, paths: readonly string[]): Promise<boolean> {
  if (paths.length === 0) return true
  const files = await readReleases(paths)
  const repository = await fetchRepository(context)
  let isSigned = true
  for (const file of files) {
    const problem =
      releaseProblem(repository.catalogue, file) ?? expiryProblem(repository, context.now())
    if (problem === undefined) {
      context.console.write(`${pathOf(file)}@${file.digest} is signed by the trust repository\n`)
      continue
    }
    context.console.writeError(`${file.path} is not trusted: ${problem}\n`)
    isSigned = false
  }
  return isSigned
}

function keyList(keys: readonly ListedKey[]): string {
  return keys.map(({ id }) => shortKeyId(id)).join(', ')
}
