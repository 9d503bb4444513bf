/** The `apply`, `show`, `check` and `rm` commands of `skein policy`. */
import { stringify } from 'yaml'
import type { PolicyChangeJson, PolicyJson } from '../../../api/policy/policy-json.ts'
import { CommandError } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { readPolicyFile } from './policy-file.ts'

const PATH = '/skein/policy'

export const apply: Command = {
  usage: 'FILE',
  short: 'Replace the policy with the rules in a YAML or JSON file, or in STDIN if FILE is -',
  minimum: 1,
  maximum: 1,
  flags: [],
  async run(context, { positionals: [file = ''] }) {
    const body = readPolicyFile(file)
    const result = (await context.client.call('POST', PATH, { body })) as PolicyChangeJson
    const isChanged = result.Changes.length > 0
    printChanges(context, isChanged ? 'Applied the policy:' : 'The policy is unchanged.', result)
    return 0
  },
}

export const remove: Command = {
  usage: '',
  short: 'Remove the policy, with all its rules',
  minimum: 0,
  maximum: 0,
  flags: [],
  async run(context) {
    const result = (await context.client.call('DELETE', PATH)) as PolicyChangeJson
    const isChanged = result.Changes.length > 0
    printChanges(context, isChanged ? 'Removed the policy:' : 'The swarm has no policy.', result)
    return 0
  },
}

export const show: Command = {
  usage: '[OPTIONS]',
  short: 'Print the policy in a form that can be applied again',
  minimum: 0,
  maximum: 0,
  flags: [{ name: 'format', kind: 'string', help: "Format output: 'yaml' (default) or 'json'" }],
  async run({ client, console }, args) {
    const format = args.text('format') ?? 'yaml'
    if (format !== 'yaml' && format !== 'json') {
      throw new CommandError(`unknown format "${format}": use yaml or json`)
    }
    const { Policy: policy } = (await client.get(PATH)) as PolicyJson
    if (format === 'json') console.write(`${JSON.stringify(policy, undefined, 2)}\n`)
    else if (policy !== null) console.write(stringify(policy, { lineWidth: 0 }))
    if (policy === null) {
      console.writeError('The swarm has no policy. To set one: skein policy apply FILE\n')
    }
    return 0
  },
}

function printChanges(
  { console }: CommandContext,
  heading: string,
  result: PolicyChangeJson,
): void {
  console.write(`${heading}\n`)
  for (const { Rule, Change } of result.Changes) console.write(`  ${Rule} ${Change}\n`)
}
