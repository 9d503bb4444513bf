/** `skein explain` */
import type { ExplanationJson } from '../../../api/services/explain-json.ts'
import { printableData } from '../../../base/printable.ts'
import { ApiError } from '../../client/connection.ts'
import type { ApiClient } from '../../client/connection.ts'
import { explanationText } from '../../output/explanation-text.ts'
import { CommandError, OBJECT_FORMAT_FLAG } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { printObject } from '../inspect.ts'

export const explain: Command = {
  usage: '[OPTIONS] SERVICE|TASK',
  short: 'Explain where a service or task runs, why it is waiting, and what would help',
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'all',
      short: 'a',
      kind: 'boolean',
      help: 'Do not shorten long lists of nodes and tasks',
    },
    OBJECT_FORMAT_FLAG,
  ],
  async run(context, args) {
    const explanation = await fetchExplanation(context.client, args.positionals[0] ?? '')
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

async function fetchExplanation(client: ApiClient, name: string): Promise<ExplanationJson> {
  try {
    return (await client.call('GET', '/skein/explain', { query: { name } })) as ExplanationJson
  } catch (error) {
    // A missing route and a missing service have the same status.
    if (!(error instanceof ApiError) || error.message !== 'page not found') throw error
    throw new CommandError(
      'skein explain needs a daemon that runs Skein 0.3.0 or later. Upgrade this node, or use ' +
        "'skein service ps --no-trunc SERVICE' to see why a task is pending.",
    )
  }
}
