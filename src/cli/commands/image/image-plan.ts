/** `skein image plan` */
import { FORMAT_FLAG, QUIET_FLAG, type Command } from '../../parser/command.ts'
import { byName, sizeText } from '../../output/human.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { printRows, type Row } from '../../output/table.ts'
import type { TransferEstimateJson } from '../../../api/images/image-plan.ts'

export const plan: Command = {
  usage: '[OPTIONS] IMAGE',
  short: 'Show how much of an image each node would download, and from where',
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'constraint',
      kind: 'list',
      help: 'Only include nodes that match a placement constraint',
    },
    FORMAT_FLAG,
    { ...QUIET_FLAG, help: 'Only display the IDs of nodes that would download data' },
  ],
  async run(context, args) {
    const [reference = ''] = args.positionals
    const api = new SwarmApi(context.client)
    const estimates = await api.imageCosts(reference, args.list('constraint'))
    const sorted = estimates.toSorted((a, b) => byName(a.Hostname, b.Hostname))
    const isQuiet = args.flag('quiet')
    await printRows(context, sorted.filter(({ Bytes }) => !isQuiet || Bytes !== 0).map(toRow), {
      args,
      identifier: 'NodeID',
      columns: [
        ['NODE', 'Hostname'],
        ['FETCHES', 'Fetches'],
        ['FROM', 'From'],
        ['LINK', 'Link'],
      ],
    })
    if (!isQuiet && args.text('format') === undefined) {
      const sizes = sorted.map(({ Bytes }) => Bytes ?? 0)
      const total = sizes.reduce((sum, bytes) => sum + bytes, 0)
      const count = sizes.filter((bytes) => bytes > 0).length
      context.console.write(
        `\nAbout ${sizeText(total)} over ${count === 1 ? 'one link' : `${count} links`}\n`,
      )
    }
    return estimates.every(({ Bytes }) => Bytes !== null) ? 0 : 1
  },
}

function toRow({
  NodeID,
  Hostname,
  Bytes,
  From,
  Via,
  RoundTrip,
  Message,
}: TransferEstimateJson): Row {
  const route = Via === '' ? 'direct' : `through ${Via}`
  const link = RoundTrip === null ? route : `${route}, ${Math.max(1, Math.round(RoundTrip))} ms`
  return {
    NodeID,
    Hostname,
    Bytes: String(Bytes ?? ''),
    Fetches: Bytes === null ? 'unknown' : Bytes === 0 ? 'nothing' : `about ${sizeText(Bytes)}`,
    From,
    Link: From === '' ? Message : link,
  }
}
