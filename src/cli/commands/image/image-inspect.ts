/** `skein image tag | inspect | history` */
import { indentedMessage } from '../../../base/printable.ts'
import { NO_TRUNC_FLAG, FORMAT_FLAG, QUIET_FLAG, type Command } from '../../parser/command.ts'
import { agoText, shortId, truncate, sizeText } from '../../output/human.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { printRows } from '../../output/table.ts'
import { INSPECT_FLAGS, inspectAll } from '../inspect.ts'

/** Width of the CREATED BY column, as in Docker. */
const COMMAND_WIDTH = 45

export const tag: Command = {
  usage: 'SOURCE_IMAGE[:TAG] TARGET_IMAGE[:TAG]',
  short: 'Create a tag TARGET_IMAGE that refers to SOURCE_IMAGE',
  minimum: 2,
  maximum: 2,
  flags: [],
  async run({ client, console }, args) {
    const [source = '', target = ''] = args.positionals
    const warnings = await new SwarmApi(client).tagImage(source, target)
    for (const warning of warnings) console.writeError(`WARNING: ${indentedMessage(warning)}\n`)
    return 0
  },
}

export const inspect: Command = {
  usage: '[OPTIONS] IMAGE [IMAGE...]',
  short: 'Display detailed information on one or more images',
  minimum: 1,
  flags: INSPECT_FLAGS,
  run(context, args) {
    const api = new SwarmApi(context.client)
    return inspectAll(context, args, { load: (reference) => api.image(reference) })
  },
}

export const history: Command = {
  usage: '[OPTIONS] IMAGE',
  short: 'Show the history of an image',
  minimum: 1,
  maximum: 1,
  flags: [FORMAT_FLAG, NO_TRUNC_FLAG, { ...QUIET_FLAG, help: 'Only show image IDs' }],
  async run(context, args) {
    const [reference = ''] = args.positionals
    const steps = await new SwarmApi(context.client).imageHistory(reference)
    const noTrunc = args.flag('no-trunc')
    const nowMs = context.now()
    const rows = steps.map((step) => ({
      ID: noTrunc ? step.Id : shortId(step.Id),
      CreatedAt: new Date(step.Created * 1000).toISOString().replace('.000', ''),
      CreatedSince: agoText(step.Created * 1000, nowMs),
      CreatedBy: noTrunc ? step.CreatedBy : truncate(step.CreatedBy, COMMAND_WIDTH),
      Size: sizeText(step.Size),
      Comment: step.Comment,
    }))
    await printRows(context, rows, {
      args,
      identifier: 'ID',
      columns: [
        ['IMAGE', 'ID'],
        ['CREATED', 'CreatedSince'],
        ['CREATED BY', 'CreatedBy'],
        ['SIZE', 'Size'],
        ['COMMENT', 'Comment'],
      ],
    })
    return 0
  },
}
