/** The commands that act on a channel which the swarm follows. */
import { at } from '../../../base/assert.ts'
import { printableData } from '../../../base/printable.ts'
import { printObject } from '../../../cli/commands/inspect.ts'
import { agoText, sizeText } from '../../../cli/output/human.ts'
import { alignColumns } from '../../../cli/output/table.ts'
import { OBJECT_FORMAT_FLAG, type Command } from '../../../cli/parser/command.ts'
import type { ChannelJson } from '../api-types.ts'
import { CHECK_FLAGS, awaitCheck, fetchChannel } from './channel-check.ts'

const ONE_STACK = { usage: '[OPTIONS] STACK', minimum: 1, maximum: 1 }

function checking(action: 'check' | 'retry', short: string): Command {
  return {
    ...ONE_STACK,
    short,
    isLongLived: true,
    flags: CHECK_FLAGS,
    async run(context, args) {
      const request = await context.client.request(`POST /skein/channels/{name}/${action}`, {
        parameters: { name: at(args.positionals, 0) },
        query: args.flag('download-only') ? { downloadOnly: '1' } : {},
      })
      return await awaitCheck(context, args, request)
    },
  }
}

export const check = checking('check', "Check a stack's channel now, and apply what is new")

export const retry = checking('retry', "Apply a channel's newest version again, even if it failed")

function switching(action: 'pause' | 'resume', short: string): Command {
  return {
    ...ONE_STACK,
    usage: 'STACK',
    short,
    flags: [],
    async run(context, args) {
      const name = at(args.positionals, 0)
      await context.client.request(`POST /skein/channels/{name}/${action}`, {
        parameters: { name },
      })
      const { NextCheck: next, State: state } = await fetchChannel(context, name)
      const rest = state === 'paused' ? '' : ' The update in progress is finished first.'
      const text = next === null ? `is paused.${rest}` : `is resumed, and next checked by ${next}.`
      context.console.write(`Channel ${name} ${text}\n`)
      return 0
    },
  }
}

export const pause = switching('pause', "Stop checking a stack's channel, and keep its settings")

export const resume = switching('resume', 'Check a paused channel on its schedule again')

export const unfollow: Command = {
  ...ONE_STACK,
  short: 'Stop following a channel and delete its settings, but keep the stack',
  flags: [{ name: 'force', short: 'f', kind: 'boolean', help: 'Abandon an update in progress' }],
  async run({ client, console }, args) {
    const name = at(args.positionals, 0)
    const query = args.flag('force') ? { force: '1' } : {}
    await client.request('DELETE /skein/channels/{name}', { parameters: { name }, query })
    console.write(`Stack ${name} no longer follows a channel. Its services are unchanged.\n`)
    return 0
  },
}

export const status: Command = {
  ...ONE_STACK,
  short: "Show a channel's settings, last check, last result and progress",
  flags: [OBJECT_FORMAT_FLAG],
  async run(context, args) {
    const channel = await fetchChannel(context, at(args.positionals, 0))
    if (await printObject(context, args, channel)) return 0
    context.console.write(
      alignColumns(printableData(statusRows(channel, context.now()))),
      'verbatim',
    )
    return 0
  },
}

function statusRows(channel: ChannelJson, nowMs: number): string[][] {
  const eventText = (event: { readonly At: string; readonly Message: string } | null) =>
    event && `${agoText(event.At, nowMs)}: ${event.Message}`
  return [
    ['Stack:', channel.Name],
    ['Channel:', `${channel.Source}${channel.HasCredentials ? ' (with credentials)' : ''}`],
    ['State:', stateText(channel)],
    ['Version:', String(channel.Version ?? 'none')],
    ['Schedule:', `${channel.Schedule} (${channel.Timezone})`],
    ['Next check:', channel.NextCheck ?? 'none'],
    ['Last check:', eventText(channel.LastCheck) ?? 'none by the current leader'],
    ['Last result:', eventText(channel.LastResult) ?? 'none'],
    ['Variables:', channel.VariableNames.join(', ') || 'none'],
    ['Secrets:', channel.SecretNames.join(', ') || 'none'],
    ...channel.Warnings.map((warning) => ['Warning:', warning]),
  ]
}

export function stateText({ State, Progress }: ChannelJson): string {
  if (Progress === null) return State
  const { Status, Done, Total } = Progress
  return `${State} (${Status}${Total > 0 ? `, ${sizeText(Done)} of ${sizeText(Total)}` : ''})`
}
