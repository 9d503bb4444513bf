/** `skein bundle create` */
import { basename, resolve } from 'node:path'
import { BundleWriter, FAT32_PART_BYTES } from '../file/bundle-writer.ts'
import { packContent, type ImageRequest } from '../file/pack-content.ts'
import { MANIFEST_FORMATS, bundleName, openBundle, type Bundle } from '../manifest.ts'
import { imagesToPack } from '../stack-images.ts'
import { packTemplate, type PackedTemplate } from '../template/pack-template.ts'
import { parseBytes } from '../../../formats/quantity.ts'
import { formatPlatform, parsePlatform } from '../../../image/oci/platform.ts'
import { readRelease } from '../../../setup/release-files.ts'
import { checkStackName } from '../../../stack/objects.ts'
import { bundleHeaderSchema } from '../../../trust/tuf/bundles.ts'
import { registryAuthHeader } from '../../../cli/client/docker-credentials.ts'
import { sizeText } from '../../../cli/output/human.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, invalidFlag } from '../../../cli/parser/command.ts'
import type { Command, CommandContext, Flag } from '../../../cli/parser/command.ts'
import { ORPHANED_FLAG, SIGNING_FLAGS } from '../../../cli/signing/flags.ts'
import { withProgress } from './progress.ts'
import { prepareSigner, signBundle, type SignedBundle } from './signer.ts'
import { findProject } from '../../../compose/project.ts'
import { localFiles } from '../../../compose/local-files.ts'
import { FILE_FLAG } from '../../../cli/stack/deploy-stack.ts'

const FLAGS: readonly Flag[] = [
  {
    name: 'compose',
    kind: 'boolean',
    help: 'Find and read the files as skein deploy does (default: as in --since, or false)',
  },
  FILE_FLAG,
  {
    name: 'expires',
    kind: 'string',
    value: 'duration',
    help: 'How long sites accept the bundle, such as 90d or 2y (default 1y)',
  },
  {
    name: 'include-vcs',
    kind: 'boolean',
    help: 'Pack version-control data, such as .git, in mounted folders',
  },
  {
    name: 'merge',
    kind: 'list',
    value: 'path',
    help: "Include the signatures of another signer's bundle, or of a trust export",
  },
  {
    name: 'name',
    kind: 'string',
    help: 'Name of the stack (default: its "name", that of --since, or the output\'s)',
  },
  {
    name: 'not-secret',
    kind: 'list',
    value: 'name',
    help: 'Pack this setting or file although it looks like a secret',
  },
  { name: 'output', short: 'o', kind: 'string', value: 'file', help: 'File to write' },
  {
    name: 'platform',
    kind: 'list',
    value: 'platform',
    help: "Platforms of the images, such as linux/amd64,linux/arm64 (default: the daemon's)",
  },
  { name: 'quiet', short: 'q', kind: 'boolean', help: 'Only print the paths of the files' },
  {
    name: 'release',
    kind: 'string',
    value: 'path',
    help: 'Include a release of Skein: an executable, or a directory of them',
  },
  {
    name: 'since',
    kind: 'string',
    value: 'bundle',
    help: 'Leave out the chunks that a site has from this earlier bundle',
  },
  {
    name: 'split',
    kind: 'string',
    value: 'size',
    help: 'Write parts of at most this size, such as 700m, or "fat32"',
  },
  ORPHANED_FLAG,
  ...SIGNING_FLAGS.filter(({ name }) => name !== 'expires'),
]

export const create: Command = {
  usage: '[OPTIONS]',
  short: 'Write a stack, its files and its images to one signed file',
  minimum: 0,
  maximum: 0,
  flags: FLAGS,
  async run(context, args) {
    const { client, console } = context
    const output = outputPath(args)
    const [partBytes, quiet] = [splitFlag(args), args.flag('quiet')]
    const [sincePath, releasePath] = [args.text('since'), args.text('release')]
    const base = sincePath === undefined ? undefined : await openBase(sincePath, output)
    const packed = readTemplate(context, args, { output, base })
    const images = imageRequests(context, args, packed)
    const release = releasePath === undefined ? undefined : await readRelease(releasePath)
    const signer = await prepareSigner(context, args, base)

    const signal = context.interruption()
    await using writer = await BundleWriter.create(output, { partBytes })
    const files = release?.files.map(({ architecture, path }) => ({ name: architecture, path }))
    const since = base && { file: base.file, content: base.manifest.content }
    const { content, warnings } = await withProgress(context, { quiet }, (onProgress) =>
      packContent(writer, { client, images, files, since, signal, onProgress }),
    ).catch((error: unknown) => {
      if (!signal.aborted) throw error
      throw new CommandError('Interrupted. No bundle was created.', { exitCode: 130 })
    })
    for (const warning of warnings) console.writeError(`WARNING: ${warning}\n`)
    const signed = await signBundle(context, signer, {
      schemaVersion: MANIFEST_FORMATS[packed.stack.dialect],
      name: packed.name,
      base: base && {
        name: base.manifest.name,
        version: base.manifest.version,
        digest: base.digest,
        release: base.manifest.release,
      },
      release: release?.version,
      template: packed.template,
      content,
    })
    const { paths, sizeBytes } = await writer.finish(signed.head)
    console.write(`${(quiet ? paths : summary(signed, paths, sizeBytes)).join('\n')}\n`)
    return 0
  },
}

function outputPath(args: Arguments): string {
  const output = args.text('output') ?? ''
  if (output !== '' && output !== '-') return output
  throw new CommandError('Specify the file to write (with --output)', { showUsage: true })
}

function splitFlag(args: Arguments): number | undefined {
  const text = args.text('split')
  if (text === undefined) return undefined
  const bytes = text.trim().toLowerCase() === 'fat32' ? FAT32_PART_BYTES : parseBytes(text.trim())
  if (!(bytes > 0)) throw invalidFlag('split', text, 'must be a size such as 700m, or "fat32"')
  // 4 GiB is one byte too many for FAT32, which is the usual reason to write `4g`.
  return bytes === 4 * 1024 ** 3 ? FAT32_PART_BYTES : bytes
}

async function openBase(path: string, output: string): Promise<Bundle> {
  const base = await openBundle(path)
  const names = base.file.paths.map((part) => resolve(part).replace(/\.\d{3,}$/, ''))
  if (!names.includes(resolve(output))) return base
  throw new CommandError(`the output would replace ${path}, which new sites need; choose another`)
}

function readTemplate(
  { console, environment }: CommandContext,
  args: Arguments,
  { output, base }: { readonly output: string; readonly base: Bundle | undefined },
): PackedTemplate {
  const files = args.list('compose-file').flatMap((text) => text.split(','))
  const isCompose = args.has('compose')
    ? args.flag('compose')
    : base?.manifest.template.dialect === 'compose'
  if (isCompose && files.includes('-')) {
    throw new CommandError('--compose cannot read standard input; save the file first')
  }
  const given = args.text('name') ?? base?.manifest.name
  const project = isCompose
    ? findProject({ access: localFiles, environment, files, name: given })
    : undefined
  const paths = project?.files ?? files
  if (paths.length === 0) throw new CommandError('Specify a Compose file (with --compose-file)')
  const fileName = basename(output).replace(/\.[^.]*$/, '')
  const chooseName = (projectName: string | undefined): string => {
    const literal = project?.name ?? (projectName === '' ? undefined : projectName)
    const name = checkStackName(args.text('name') ?? literal ?? base?.manifest.name ?? fileName)
    if (bundleHeaderSchema.shape.name.safeParse(name).success) return name
    throw new CommandError(`the name "${name}" is too long; choose another with --name`)
  }
  const notSecret = args.list('not-secret')
  const packed = packTemplate(paths, {
    environment: project?.variables ?? environment,
    dialect: isCompose ? 'compose' : undefined,
    chooseName,
    notSecret,
    includesVcs: args.flag('include-vcs'),
  })
  const fixed = packed.template.fixed.map(
    ({ name, value }) =>
      `The variable ${name} names an image or a file, so the bundle fixes it ` +
      `${value === null ? 'at its default' : `as "${value}"`}.`,
  )
  for (const notice of [...packed.notices, ...fixed]) console.writeError(`${notice}\n`)
  return packed
}

function imageRequests(
  { environment }: CommandContext,
  args: Arguments,
  { stack }: PackedTemplate,
): ImageRequest[] {
  const platforms = args
    .list('platform')
    .flatMap((text) => text.split(','))
    .map((text) => formatPlatform(parsePlatform(text.trim())))
  return imagesToPack(stack, platforms).map((image) => {
    return { ...image, auth: registryAuthHeader(image.reference, environment)['X-Registry-Auth'] }
  })
}

function summary(
  { manifest }: SignedBundle,
  paths: readonly string[],
  sizeBytes: number,
): string[] {
  const { base, expiresAt, template, content, release } = manifest
  const variables = template.variables.filter(({ isRequired }) => isRequired)
  const contents = [
    ...template.files.map(({ name }) => name),
    ...content.images.map(({ reference }) => `image ${reference}`),
    ...(release === undefined ? [] : [`Skein ${release}`]),
  ]
  const needs = [
    ...(base === undefined ? [] : [`the content of bundle ${bundleName(base)}`]),
    ...variables.map(({ name }) => `variable ${name}`),
    ...template.secrets.map(({ name }) => `secret ${name}`),
    ...template.externals.map(({ kind, name }) => `${kind} ${name}`),
  ]
  return [
    `Created bundle ${bundleName(manifest)} (${sizeText(sizeBytes)}), valid until ${expiresAt.slice(0, 10)}:`,
    ...paths.map((path) => `  ${path}`),
    `It contains: ${contents.join(', ')}.`,
    ...(needs.length === 0 ? [] : [`A site needs: ${needs.join(', ')}.`]),
  ]
}
