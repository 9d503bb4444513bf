/** `skein explain` */
import { at } from '../../../base/assert.ts'
import { printableData } from '../../../base/printable.ts'
import { featureHooks } from '../../commands.ts'
import { explanationText } from '../../output/explanation-text.ts'
import { OBJECT_FORMAT_FLAG, type Command } from '../../parser/command.ts'
import { printObject } from '../inspect.ts'

export const explain: Command = {
  usage: '[OPTIONS] SERVICE|TASK',
  short: 'Explain where a task runs, why it is waiting, and what would help',
  examples: [
    { help: 'Find out why a service has too few replicas', line: 'skein explain web' },
    { help: 'Show the verdict on every node', line: 'skein explain --all web' },
    { help: 'Find out why web cannot connect to db', line: 'skein explain web --to db:5432' },
  ],
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'all',
      short: 'a',
      kind: 'boolean',
      help: 'Do not shorten long lists of nodes and tasks',
    },
    {
      name: 'to',
      kind: 'string',
      value: 'name:port',
      help: 'Check each step of a connection to a service; exit with 1 if one fails',
    },
    OBJECT_FORMAT_FLAG,
  ],
  async run(context, args) {
    if (args.text('to') !== undefined)
      return await at(featureHooks('explainConnection'), 0)(context, args)
    const query = { name: args.positionals[0] ?? '' }
    const explanation = await context.client.request('GET /skein/explain', { query })
    for (const warning of explanation.Warnings) context.console.writeError(`WARNING: ${warning}\n`)
    if (await printObject(context, args, explanation)) return 0
    context.console.write(
      explanationText(printableData(explanation), {
        showsAll: args.flag('all'),
        nowMs: context.now(),
      }),
    )
    return 0
  },
}
