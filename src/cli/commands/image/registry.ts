/** `skein registry password` */
import type { Command } from '../../parser/command.ts'

interface PasswordJson {
  readonly User: string
  readonly Password: string
  readonly Address: string
  readonly Warning: string
}

/** `registry password` */
export const password: Command = {
  usage: '[OPTIONS] [USER]',
  short:
    'Print the password with which a user (default: you) pushes images to this node: ' +
    'skein registry password | docker login 127.0.0.1:5000 --username skein --password-stdin',
  minimum: 0,
  maximum: 1,
  flags: [
    { name: 'rotate', kind: 'boolean', help: 'Make a new one: the old one no longer counts' },
  ],
  async run({ client, console }, given) {
    const [User] = given.positionals
    const body = { User, Rotate: given.flag('rotate') }
    const answer = (await client.call('POST', '/skein/registry/password', { body })) as PasswordJson
    console.write(`${answer.Password}\n`)
    if (answer.Warning !== '') console.writeError(`WARNING: registry: ${answer.Warning}\n`)
    return 0
  },
}
