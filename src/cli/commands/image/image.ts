/** `skein image load | ls | rm` */
import {
  CommandError,
  FILTER_FLAG,
  FORMAT_FLAG,
  NO_TRUNC_FLAG,
  QUIET_FLAG,
  type Command,
} from '../../parser/command.ts'
import { parseFilters } from '../../flags/filters.ts'
import { agoText, shortId, sizeText } from '../../output/human.ts'
import { SwarmApi, filterQuery } from '../../../client/swarm-api.ts'
import { printRows, type Row } from '../../output/table.ts'
import { runForEach } from '../run-for-each.ts'
import { ALL_IMAGES_FLAG, PRUNE_FLAGS } from '../prune-flags.ts'
import type { ImageJson } from '../../../api/images/image-json.ts'
import type { RemovalJson } from '../../../api/images/image-routes.ts'
import { openInput } from '../../client/input.ts'

export const load: Command = {
  usage: '[OPTIONS]',
  short: 'Load an image from a tar archive or STDIN',
  minimum: 0,
  maximum: 0,
  flags: [
    { name: 'input', short: 'i', kind: 'string', help: 'Read from tar archive file' },
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Print only the loaded images to STDOUT' },
  ],
  async run({ client, console }, args) {
    const source = await openInput('load', args.text('input'))
    for await (const line of client.upload('/images/load', source, { query: { quiet: '1' } })) {
      if (typeof line !== 'object' || line === null) continue
      if ('error' in line) throw new CommandError(String(line.error))
      const text = 'stream' in line ? String(line.stream) : ''
      // The other lines are warnings, which must not get lost.
      if (!args.flag('quiet') || text.startsWith('Loaded image')) console.write(text)
      else console.writeError(text)
    }
    return 0
  },
}

export const list: Command = {
  usage: '[OPTIONS] [REPOSITORY[:TAG]]',
  short: 'List images',
  minimum: 0,
  maximum: 1,
  flags: [
    FILTER_FLAG,
    FORMAT_FLAG,
    NO_TRUNC_FLAG,
    { ...QUIET_FLAG, help: 'Only show image IDs' },
    { name: 'digests', kind: 'boolean', help: 'Show digests' },
  ],
  async run(context, args) {
    const filters = { ...parseFilters(args) }
    const [reference] = args.positionals
    if (reference !== undefined) filters['reference'] = [reference]
    const images = await new SwarmApi(context.client).images(filterQuery(filters))
    const noTrunc = args.flag('no-trunc')
    const nowMs = context.now()
    await printRows(
      context,
      images.flatMap((image) => imageRows(image, { noTrunc, nowMs })),
      {
        args,
        identifier: 'ID',
        columns: [
          ['REPOSITORY', 'Repository'],
          ['TAG', 'Tag'],
          ...(args.flag('digests') ? ([['DIGEST', 'Digest']] as const) : []),
          ['IMAGE ID', 'ID'],
          ['CREATED', 'CreatedSince'],
          ['SIZE', 'Size'],
          ['COPIES', 'Copies'],
        ],
      },
    )
    return 0
  },
}

export const remove: Command = {
  usage: '[OPTIONS] IMAGE [IMAGE...]',
  short: 'Remove one or more images',
  minimum: 1,
  flags: [{ name: 'force', short: 'f', kind: 'boolean', help: 'Force removal of the image' }],
  run(context, args) {
    const api = new SwarmApi(context.client)
    const query = args.flag('force') ? { force: '1' } : {}
    return runForEach(context, args.positionals, async (reference) =>
      (await api.removeImage(reference, query)).map(removalText).join('\n'),
    )
  },
}

export const prune: Command = {
  usage: '[OPTIONS]',
  short: 'Remove unused images',
  minimum: 0,
  maximum: 0,
  flags: [ALL_IMAGES_FLAG, ...PRUNE_FLAGS],
  async run({ client, console }, args) {
    const filters = { dangling: [String(!args.flag('all'))], ...parseFilters(args) }
    const { removed, freedBytes } = await new SwarmApi(client).pruneImages(filterQuery(filters))
    if (removed.length > 0) {
      const lines = removed.map((item) => removalText(item).replace(/^./, (c) => c.toLowerCase()))
      console.write(`Deleted Images:\n${lines.join('\n')}\n\n`)
    }
    console.write(`Total reclaimed space: ${sizeText(freedBytes)}\n`)
    return 0
  },
}

function removalText({ Untagged: name, Deleted: id }: RemovalJson): string {
  return name === undefined ? `Deleted: ${id}` : `Untagged: ${name}`
}

/** Returns one row for each tag of an image. */
function imageRows(
  image: ImageJson,
  display: { readonly noTrunc: boolean; readonly nowMs: number },
): Row[] {
  const tags = image.RepoTags.length === 0 ? ['<none>:<none>'] : image.RepoTags
  return tags.map((reference) => {
    const separator = reference.lastIndexOf(':')
    const repository = reference.slice(0, separator)
    const digest = image.RepoDigests.find((item) => item.startsWith(`${repository}@`))
    return {
      Containers: 'N/A',
      Copies: String(image.Copies ?? 'N/A'),
      CreatedAt: `${createdText(image)} +0000 UTC`,
      CreatedSince: agoText(image.Created * 1000, display.nowMs),
      Digest: digest?.split('@')[1] ?? '<none>',
      ID: display.noTrunc ? image.Id : shortId(image.Id),
      Repository: repository,
      SharedSize: 'N/A',
      Size: sizeText(image.Size),
      Tag: reference.slice(separator + 1),
      UniqueSize: 'N/A',
    }
  })
}

function createdText(image: ImageJson): string {
  return new Date(image.Created * 1000).toISOString().slice(0, 19).replace('T', ' ')
}
