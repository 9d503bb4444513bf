/** `skein image save` */
import type { Command } from '../../parser/command.ts'
import { OUTPUT_FLAG, saveArchive } from '../../client/save-archive.ts'

export const save: Command = {
  usage: '[OPTIONS] IMAGE [IMAGE...]',
  short: 'Save one or more images to a tar archive (streamed to STDOUT by default)',
  minimum: 1,
  flags: [
    OUTPUT_FLAG,
    { name: 'platform', kind: 'string', help: 'Save only the given platform, such as linux/arm64' },
  ],
  async run({ client, console }, args) {
    const query = { names: args.positionals, platform: args.text('platform') }
    await saveArchive(console, args.text('output'), client.download('/images/get', query))
    return 0
  },
}
