/** `skein machine ls` */
import { byName } from '../../../base/wording.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { destinationText } from '../destination.ts'
import { nodeName, readInventory } from '../nodes.ts'
import { printRows } from '../../../cli/output/table.ts'
import { FORMAT_FLAG, QUIET_FLAG, type Command } from '../../../cli/parser/command.ts'
import { statusCell } from '../../../cli/commands/node/node-list.ts'

export const list: Command = {
  usage: '[OPTIONS]',
  short: "List the swarm's nodes with their SSH addresses",
  minimum: 0,
  maximum: 0,
  flags: [FORMAT_FLAG, QUIET_FLAG],
  async run(context, args) {
    const { nodes, hosts } = await readInventory(context, new SwarmApi(context.client))
    const rows = nodes.map((node) => ({
      ID: node.ID,
      Name: nodeName(node),
      Role: node.Spec.Role,
      Status: node.Status.State.replace(/^./, (letter) => letter.toUpperCase()),
      Version: node.Description.Engine.EngineVersion,
      SSH: destinationText(hosts.get(node.ID) ?? ''),
    }))
    await printRows(
      context,
      rows.toSorted((a, b) => byName(a.Name, b.Name)),
      {
        args,
        identifier: 'ID',
        columns: [
          ['ID', 'ID'],
          ['NAME', 'Name'],
          ['ROLE', 'Role'],
          ['STATUS', statusCell(nodes), 'state'],
          ['VERSION', 'Version'],
          ['SSH', 'SSH'],
        ],
      },
    )
    return 0
  },
}
