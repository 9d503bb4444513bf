/** `skein registry password` */
import type { Command } from '../../parser/command.ts'

export const password: Command = {
  usage: '[OPTIONS] [USER]',
  short: 'Print the password with which a user (default: you) can push images to this node',
  examples: [
    {
      help: "Let Docker push to this node's registry",
      line:
        'skein registry password | \\\n' +
        '  docker login 127.0.0.1:5000 --username skein --password-stdin',
    },
  ],
  minimum: 0,
  maximum: 1,
  flags: [
    { name: 'rotate', kind: 'boolean', help: 'Generate a new password and invalidate the old one' },
  ],
  async run({ client, console }, args) {
    const [User] = args.positionals
    const body = { User, Rotate: args.flag('rotate') }
    const response = await client.request('POST /skein/registry/password', { body })
    console.write(`${response.Password}\n`)
    if (response.Warning !== '') console.writeError(`WARNING: registry: ${response.Warning}\n`)
    return 0
  },
}
