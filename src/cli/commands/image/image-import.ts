/** `skein image import` */
import { Readable } from 'node:stream'
import { CommandError } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { archive } from './image.ts'

/** `image import` */
export const importFiles: Command = {
  usage: '[OPTIONS] FILE|- [REPOSITORY[:TAG]]',
  short: 'Make an image of the files in a tar archive',
  minimum: 1,
  maximum: 2,
  flags: [
    {
      name: 'change',
      short: 'c',
      kind: 'list',
      help: 'Apply an instruction of a Dockerfile, such as \'CMD ["/bin/app"]\'',
    },
    { name: 'message', short: 'm', kind: 'string', help: 'Set a comment for the image' },
    { name: 'platform', kind: 'string', help: 'Platform of the files, such as linux/arm64' },
  ],
  async run({ client, console }, given) {
    const [path = '', repo] = given.positionals
    // What becomes of an address is said by the daemon, as it is to docker.
    const isAddress = /^https?:\/\//i.test(path)
    const source = isAddress ? Readable.from([]) : await archive('import', path)
    const query = {
      fromSrc: isAddress ? path : '-',
      repo,
      changes: given.list('change'),
      message: given.text('message'),
      platform: given.text('platform'),
    }
    for await (const line of client.upload('/images/create', source, { query })) {
      if (typeof line !== 'object' || line === null) continue
      if ('error' in line) throw new CommandError(String(line.error))
      if ('status' in line) console.write(`${String(line.status)}\n`)
    }
    return 0
  },
}
