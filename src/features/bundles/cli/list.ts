/** `skein bundle ls` */
import { agoText } from '../../../cli/output/human.ts'
import { printRows } from '../../../cli/output/table.ts'
import { FORMAT_FLAG, type Command } from '../../../cli/parser/command.ts'

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List the bundle that was last applied under each name',
  minimum: 0,
  maximum: 0,
  flags: [FORMAT_FLAG],
  async run(context, args) {
    const applied = await context.client.request('GET /skein/bundles')
    const rows = applied.map(({ Name, Version, Digest, AppliedAt, Incomplete }) => {
      const ago = agoText(AppliedAt, context.now())
      const Applied = Incomplete === true ? `Incomplete (started ${ago.toLowerCase()})` : ago
      return { Name, Version: String(Version), Applied, Digest }
    })
    const columns = [
      ['NAME', 'Name'],
      ['VERSION', 'Version'],
      ['APPLIED', 'Applied'],
      ['DIGEST', 'Digest'],
    ] as const
    await printRows(context, rows, { args, identifier: 'Name', columns })
    return 0
  },
}
