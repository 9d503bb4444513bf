/** `skein node floating-ips`. */
import { printRows } from '../../../cli/output/table.ts'
import { FORMAT_FLAG, type Command } from '../../../cli/parser/command.ts'

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List floating addresses and the nodes that hold them',
  minimum: 0,
  maximum: 0,
  flags: [FORMAT_FLAG],
  async run(context, args) {
    const entries = await context.client.request('GET /skein/floating-ips')
    const rows = entries.map((entry) => ({ ...entry }))
    await printRows(context, rows, {
      args,
      identifier: 'Address',
      columns: [
        ['ADDRESS', 'Address'],
        ['SITE', 'Site'],
        ['HOSTNAME', 'Hostname'],
        ['STATE', 'State'],
        ['ERROR', 'Error'],
      ],
    })
    return 0
  },
}
