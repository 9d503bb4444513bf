/** `skein bundle inspect` */
import { existsSync } from 'node:fs'
import { printableData } from '../../../base/printable.ts'
import { verifyContent } from '../file/content.ts'
import { bundleName, openBundle, type Bundle } from '../manifest.ts'
import { shortDigest } from '../../../trust/tuf/image-paths.ts'
import { shortKeyId } from '../../../trust/tuf/keys.ts'
import { isSignerTrusted, verifyRoots } from '../../../trust/tuf/repository.ts'
import { revocationReason } from '../../../trust/tuf/verify-image.ts'
import { sizeText } from '../../../cli/output/human.ts'
import { alignColumns } from '../../../cli/output/table.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import {
  OBJECT_FORMAT_FLAG,
  type Command,
  type CommandContext,
} from '../../../cli/parser/command.ts'
import { printObject } from '../../../cli/commands/inspect.ts'
import { DIRECTORY_FLAG } from '../../../cli/signing/flags.ts'
import { readRoot, TrustDirectory } from '../../../cli/signing/trust-directory.ts'
import { withProgress } from './progress.ts'
import { sharedRoots } from './signer.ts'

interface Verification {
  readonly Verified: boolean
  readonly Detail: string
}

export const inspect: Command = {
  usage: '[OPTIONS] BUNDLE',
  short: 'Check a bundle, and show what it contains and what a site must supply',
  needsNoDaemon: true,
  minimum: 1,
  maximum: 1,
  flags: [
    OBJECT_FORMAT_FLAG,
    {
      name: 'root',
      kind: 'string',
      value: 'path',
      help: 'Exit with 1 unless the signature is valid under this root.json',
    },
    { ...DIRECTORY_FLAG, unusedWith: ['root'] },
  ],
  async run(context, args) {
    const bundle = await openBundle(args.positionals[0] ?? '')
    const signature = await verifySignature(context, args, bundle)
    await withProgress(context, { quiet: !context.console.isTerminal }, (onProgress) =>
      verifyContent(bundle.file, bundle.manifest.content, { onProgress }),
    )
    if (!(await printObject(context, args, bundleJson(bundle, signature)))) {
      context.console.write(bundleText(bundle, signature), 'verbatim')
    }
    return args.has('root') && !signature.Verified ? 1 : 0
  },
}

async function verifySignature(
  context: CommandContext,
  args: Arguments,
  { repository, manifest, digest }: Bundle,
): Promise<Verification> {
  const directory = new TrustDirectory(context, args)
  const path = args.text('root') ?? directory.rootFile
  if (!args.has('root') && !existsSync(path)) {
    return failure('this machine has no root; add --root root.json to check it')
  }
  const roots = sharedRoots({ roots: [await readRoot(path)] }, repository.files.roots)
  if (roots === undefined || !isSignerTrusted(repository, verifyRoots(roots))) {
    return failure(`${path} does not trust the key`)
  }
  const local = args.has('root') ? undefined : await directory.read()
  const revocation = local && revocationReason(local.catalogue, digest)
  if (revocation !== undefined) return failure(revocation)
  if (Date.parse(manifest.expiresAt) <= context.now()) return failure('it has expired')
  return { Verified: true, Detail: `${path} trusts the key` }
}

function failure(reason: string): Verification {
  return { Verified: false, Detail: reason }
}

function signerOf({ repository }: Bundle): string {
  const { signatures } = JSON.parse(repository.files.targets) as {
    readonly signatures: readonly { readonly keyid: string }[]
  }
  return signatures.map(({ keyid }) => shortKeyId(keyid)).join(', ')
}

function sizesOf({ manifest: { content } }: Bundle): Record<'images' | 'release', number> {
  const sizeOf = (pack: typeof content.imagePack): number =>
    pack === undefined ? 0 : pack.catalogue.sizeBytes + pack.frames.sizeBytes
  return { images: sizeOf(content.imagePack), release: sizeOf(content.filePack) }
}

function bundleJson(bundle: Bundle, signature: Verification): object {
  const { name, version, createdAt, expiresAt, base, release, template, content } = bundle.manifest
  const sizes = sizesOf(bundle)
  return {
    Name: name,
    Version: version,
    Digest: bundle.digest,
    CreatedAt: createdAt,
    ExpiresAt: expiresAt,
    Signature: { KeyID: signerOf(bundle), ...signature },
    Base:
      base === undefined ? null : { Name: base.name, Version: base.version, Digest: base.digest },
    Parts: bundle.file.paths,
    Size: bundle.file.sizeBytes,
    ImagesSize: sizes.images,
    Images: content.images.map(({ reference, digest, platforms }) => {
      return { Name: reference, Digest: digest, Platforms: platforms }
    }),
    Release:
      release === undefined
        ? null
        : {
            Version: release,
            Architectures: content.files.map((file) => file.name),
            Size: sizes.release,
          },
    Files: template.files.map((file) => file.name),
    Variables: template.variables.map((item) => ({
      Name: item.name,
      Required: item.isRequired,
      Default: item.fallback ?? null,
      Description: item.description ?? '',
    })),
    FixedVariables: template.fixed.map((item) => ({ Name: item.name, Value: item.value })),
    Secrets: template.secrets.map((item) => {
      return { Name: item.name, File: item.file ?? null, Variables: item.variables }
    }),
    External: template.externals.map((item) => ({ Kind: item.kind, Name: item.name })),
    DotEnvServices: template.dotEnvServices,
  }
}

function bundleText(bundle: Bundle, { Verified, Detail }: Verification): string {
  const { name, version, createdAt, expiresAt, base, release, template, content } = bundle.manifest
  const { paths, sizeBytes } = bundle.file
  const sizes = sizesOf(bundle)
  const architectures = content.files.map((file) => `linux-${file.name}`).join(', ')
  const fields = [
    ['Name:', name],
    ['Version:', String(version)],
    ['Digest:', bundle.digest],
    ['Created:', createdAt],
    ['Expires:', expiresAt],
    ['Signed by:', `key ${signerOf(bundle)}`],
    ['Signature:', `${Verified ? 'verified' : 'NOT verified'} (${Detail})`],
    ['Content:', 'complete, and matches the manifest'],
    ['Size:', `${sizeText(sizeBytes)}${paths.length > 1 ? ` in ${paths.length} parts` : ''}`],
    ['Based on:', base === undefined ? 'nothing' : bundleName(base)],
    [
      'Release:',
      release === undefined
        ? 'none'
        : `${release} for ${architectures} (${sizeText(sizes.release)})`,
    ],
    ['Files:', template.files.map((file) => file.name).join(', ')],
  ]
  const images = content.images.map(({ reference, digest, platforms }) => {
    return [reference.replace(/@.*/, ''), shortDigest(digest), platforms.join(', ')]
  })
  return [
    alignColumns(printableData(fields)),
    section(`Images (${sizeText(sizes.images)})`, images),
    section('Variables', variableRows(template)),
    section('Secrets', template.secrets.map(secretRow)),
    section(
      'External objects',
      template.externals.map((item) => [item.kind, item.name]),
    ),
  ].join('')
}

type Template = Bundle['manifest']['template']

function variableRows({ variables, fixed, dotEnvServices }: Template): string[][] {
  return [
    ...variables.map(({ name, isRequired, fallback = '', description }) => {
      if (isRequired) return [name, description ? `required: ${description}` : 'required']
      return [name, fallback === '' ? 'optional' : `default: ${fallback}`]
    }),
    ...fixed.map(({ name, value }) => [name, `fixed: ${value ?? 'unset'}`]),
    ...dotEnvServices.map((service) => ['(all)', `passed to service ${service} as its .env file`]),
  ]
}

function secretRow({ name, file, variables }: Template['secrets'][number]): string[] {
  const source = file === undefined ? `the variable ${variables.join(', ')}` : `the file ${file}`
  const isExternal = file === undefined && variables.length === 0
  return [name, isExternal ? 'must exist in the swarm' : `from ${source}, unless the swarm has it`]
}

function section(title: string, rows: readonly (readonly string[])[]): string {
  if (rows.length === 0) return ''
  const indented = rows.map(([first, ...rest]) => [`  ${first}`, ...rest])
  return `\n${title}:\n${alignColumns(printableData(indented))}`
}
