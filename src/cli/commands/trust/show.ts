/** The commands of `skein trust` that only read: `ls`, `info` and `verify`. */
import type { VerificationJson } from '../../../api/trust/trust-json.ts'
import { ApiError } from '../../../client/connection.ts'
import { digestsOf } from '../../../trust/tuf/catalogue-changes.ts'
import { displayName, shortDigest } from '../../../trust/tuf/image-paths.ts'
import { shortKeyId } from '../../../trust/tuf/keys.ts'
import { describeRoot } from '../../../trust/tuf/signing.ts'
import type { ListedKey } from '../../../trust/tuf/signing.ts'
import { registryAuthHeader } from '../../client/docker-credentials.ts'
import { agoText, byName } from '../../output/human.ts'
import { isTable, printRows } from '../../output/table.ts'
import { FORMAT_FLAG, NO_TRUNC_FLAG, QUIET_FLAG } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { fetchRepository } from './publisher.ts'

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List signed tags and revoked digests',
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
        Image: name || '<none>',
        Digest: isShort ? shortDigest(digest) : digest,
        Reference: name === '' ? digest : `${name}@${digest}`,
        Status: revocation === undefined ? signatureStatus : 'revoked',
        Since: time === undefined ? '' : agoText(time, context.now()),
        Reason: revocation?.reason ?? '',
      }
    })
    const shown = rows.filter(({ Status }) => args.flag('all') || Status !== 'superseded')
    const fields = ['Image', 'Digest', 'Status', 'Since', 'Reason']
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
      `Signed tags:     ${catalogue.entries.size}`,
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
  usage: 'IMAGE [IMAGE...]',
  short: "Check images against the trust repository and the policy's cosign keys",
  minimum: 1,
  flags: [],
  async run({ client, console, environment }, { positionals }) {
    let exitCode = 0
    for (const image of positionals) {
      try {
        const options = { query: { image }, headers: registryAuthHeader(image, environment) }
        const result = await client.call('GET', '/skein/trust/verify', options)
        const { Verified, Digest, Detail } = result as VerificationJson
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

function keyList(keys: readonly ListedKey[]): string {
  return keys.map(({ id }) => shortKeyId(id)).join(', ')
}
