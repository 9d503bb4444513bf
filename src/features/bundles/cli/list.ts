/** `skein bundle ls` */
import { byName } from '../../../base/wording.ts'
import { agoText } from '../../../cli/output/human.ts'
import { printRows } from '../../../cli/output/table.ts'
import { FORMAT_FLAG, type Command } from '../../../cli/parser/command.ts'
import { ApiError } from '../../../client/connection.ts'
import type { AppliedBundleJson, ChannelJson } from '../api-types.ts'
import { stateText } from './channel-commands.ts'

const COLUMNS = [
  ['NAME', 'Name'],
  ['VERSION', 'Version'],
  ['APPLIED', 'Applied'],
] as const

const CHANNEL_COLUMNS = [
  ['CHANNEL', 'Channel'],
  ['STATE', 'State'],
  ['LAST CHECK', 'LastCheck'],
  ['LAST RESULT', 'LastResult'],
] as const

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List the bundle that was last applied under each name, and its channel',
  minimum: 0,
  maximum: 0,
  flags: [FORMAT_FLAG],
  async run(context, args) {
    const applied = await context.client.request('GET /skein/bundles')
    const channels = await context.client.request('GET /skein/channels').catch((error: unknown) => {
      // Releases before 0.4.0 have no channels.
      if (error instanceof ApiError && error.status === 404) return []
      throw error
    })
    const names = new Set([...applied, ...channels].map(({ Name }) => Name))
    const rows = [...names].toSorted(byName).map((Name) => {
      const isNamed = (item: { readonly Name: string }): boolean => item.Name === Name
      return {
        Name,
        ...bundleCells(applied.find(isNamed), context.now()),
        ...(channels.length > 0 && channelCells(channels.find(isNamed), context.now())),
      }
    })
    const columns = [
      ...COLUMNS,
      ...(channels.length > 0 ? CHANNEL_COLUMNS : []),
      ['DIGEST', 'Digest'] as const,
    ]
    await printRows(context, rows, { args, identifier: 'Name', columns })
    return 0
  },
}

function bundleCells(bundle: AppliedBundleJson | undefined, nowMs: number): Record<string, string> {
  if (bundle === undefined) return { Version: '', Applied: 'Never', Digest: '' }
  const { Version, Digest, AppliedAt, Incomplete } = bundle
  const ago = agoText(AppliedAt, nowMs)
  const Applied = Incomplete === true ? `Incomplete (started ${ago.toLowerCase()})` : ago
  return { Version: String(Version), Applied, Digest }
}

function channelCells(channel: ChannelJson | undefined, nowMs: number): Record<string, string> {
  if (channel === undefined) return { Channel: '', State: '', LastCheck: '', LastResult: '' }
  const { LastCheck: check, LastResult: result } = channel
  return {
    Channel: channel.Source,
    State: stateText(channel),
    LastCheck: check === null ? '' : agoText(check.At, nowMs),
    LastResult: result === null ? '' : `${result.Version} ${result.Outcome}`,
  }
}
