/** `skein image import` */
import { Readable } from 'node:stream'
import { CommandError, type Command } from '../../parser/command.ts'
import { openInput } from '../../client/input.ts'

export const importImage: Command = {
  usage: '[OPTIONS] FILE|- [REPOSITORY[:TAG]]',
  short: 'Import the contents from a tarball to create a filesystem image',
  minimum: 1,
  maximum: 2,
  flags: [
    {
      name: 'change',
      short: 'c',
      kind: 'list',
      help: 'Apply a Dockerfile instruction to the image, such as \'CMD ["/bin/app"]\'',
    },
    {
      name: 'message',
      short: 'm',
      kind: 'string',
      help: 'Set a commit message for the imported image',
    },
    {
      name: 'platform',
      kind: 'string',
      help: 'Set the platform of the image, such as linux/arm64',
    },
  ],
  async run({ client, console }, args) {
    const [path = '', repo] = args.positionals
    // URLs are passed on to the daemon, which handles them as it does for the Docker CLI.
    const isUrl = /^https?:\/\//i.test(path)
    const source = isUrl ? Readable.from([]) : await openInput('import', path)
    const query = {
      fromSrc: isUrl ? path : '-',
      repo,
      changes: args.list('change'),
      message: args.text('message'),
      platform: args.text('platform'),
    }
    for await (const line of client.upload('/images/create', source, { query })) {
      if (typeof line !== 'object' || line === null) continue
      if ('error' in line) throw new CommandError(String(line.error))
      if ('status' in line) console.write(`${String(line.status)}\n`)
    }
    return 0
  },
}
