/** `skein volume backup` and `restore` */
import type { Command } from '../parser/command.ts'
import { OUTPUT_FLAG, saveArchive } from '../client/save-archive.ts'
import { openInput } from './image/image.ts'
import { NODE_FLAG, volumePath } from './volume-nodes.ts'

export const backup: Command = {
  usage: '[OPTIONS] VOLUME',
  short: 'Back up a volume to a tar archive (streamed to STDOUT by default)',
  minimum: 1,
  maximum: 1,
  flags: [
    OUTPUT_FLAG,
    NODE_FLAG,
    {
      name: 'no-pause',
      kind: 'boolean',
      help: 'Do not pause containers during the backup (the files may be inconsistent)',
    },
  ],
  async run({ client, console }, args) {
    const query = args.flag('no-pause') ? {} : { pause: '1' }
    const files = client.download(
      volumePath(args.text('node'), args.positionals[0] ?? '', 'files'),
      query,
    )
    await saveArchive(console, args.text('output'), files)
    return 0
  },
}

export const restore: Command = {
  usage: '[OPTIONS] VOLUME',
  short: 'Replace the contents of a volume with a tar archive, which may be compressed',
  minimum: 1,
  maximum: 1,
  flags: [
    { name: 'input', short: 'i', kind: 'string', help: 'Read from a file, instead of STDIN' },
    NODE_FLAG,
  ],
  async run({ client, console }, args) {
    const [name = ''] = args.positionals
    const source = await openInput('restore', args.text('input'))
    // The response has a body only if there are warnings.
    for await (const reply of client.upload(volumePath(args.text('node'), name, 'files'), source)) {
      const { Warnings: warnings } = reply as { readonly Warnings: readonly string[] }
      for (const warning of warnings) console.writeError(`warning: ${warning}\n`)
    }
    console.write(`${name}\n`)
    return 0
  },
}
