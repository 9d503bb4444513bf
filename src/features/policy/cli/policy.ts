/** The `apply`, `show`, `check` and `rm` commands of `skein policy`. */
import { stringify } from 'yaml'
import type { PolicyChangeJson, PolicyCheckJson, PolicyViolationJson } from '../api-types.ts'
import { printRows, tableText, type Row } from '../../../cli/output/table.ts'
import { CommandError, FORMAT_FLAG } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { readPolicyFile } from './policy-file.ts'

const COLUMNS = ['Type', 'Name', 'Rule', 'Mode', 'Field', 'Reason'].map(
  (field) => [field.toUpperCase(), field] as const,
)

export const apply: Command = {
  usage: 'FILE',
  short: 'Replace the policy with the rules in a YAML or JSON file, or in STDIN if FILE is -',
  minimum: 1,
  maximum: 1,
  flags: [],
  async run(context, { positionals: [file = ''] }) {
    const body = readPolicyFile(file)
    const result = await context.client.request('POST /skein/policy', { body })
    const isChanged = result.Changes.length > 0
    printChanges(context, isChanged ? 'Applied the policy:' : 'The policy is unchanged.', result)
    printWarnings(context, result)
    if (result.Violations.length > 0) {
      const table = tableText(result.Violations.map(rowOf), COLUMNS)
      context.console.write(`\nThese workloads violate it:\n${table}`, 'verbatim')
      context.console.write(consequenceText(result.Violations))
    }
    return 0
  },
}

export const check: Command = {
  usage: '[OPTIONS] [FILE]',
  short:
    'List the services and local containers that violate the policy, or the rules in FILE. ' +
    'Exits with status 1 if an enforced rule is violated.',
  minimum: 0,
  maximum: 1,
  flags: [FORMAT_FLAG],
  async run(context, args) {
    const { client, console } = context
    const [file] = args.positionals
    const result = await (file === undefined
      ? client.request('GET /skein/policy/check')
      : client.request('POST /skein/policy/check', { body: readPolicyFile(file) }))
    const { Violations: violations } = result
    printWarnings(context, result)
    if (violations.length === 0 && args.text('format') === undefined) {
      console.write('No violations.\n')
    } else {
      await printRows(context, violations.map(rowOf), {
        args,
        identifier: 'Name',
        columns: COLUMNS,
      })
    }
    return violations.some(({ Mode }) => Mode === 'enforce') ? 1 : 0
  },
}

export const remove: Command = {
  usage: '',
  short: 'Remove the policy, with all its rules',
  minimum: 0,
  maximum: 0,
  flags: [],
  async run(context) {
    const result = await context.client.request('DELETE /skein/policy')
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
    const { Policy: policy } = await client.request('GET /skein/policy')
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

function printWarnings({ console }: CommandContext, { Warnings }: PolicyCheckJson): void {
  for (const warning of Warnings) console.writeError(`WARNING: ${warning}\n`)
}

function rowOf(violation: PolicyViolationJson): Row {
  return { ...violation }
}

function consequenceText(violations: readonly PolicyViolationJson[]): string {
  const enforced = violations.filter(({ Mode }) => Mode === 'enforce')
  if (enforced.length === 0) return '\nThese rules only warn, so nothing is refused.\n'
  // `NodeID` means that a task's node cannot enforce a network rule, which moving the task fixes.
  if (!enforced.some(({ Type, Field }) => Type === 'service' && Field !== 'NodeID'))
    return '\nNothing has been stopped.\n'
  return (
    '\nNothing has been stopped. A service that violates an enforced rule keeps running and\n' +
    'restarts in place, but it cannot be updated, scaled up or moved to another node.\n' +
    'Update it so that it complies, or add it to the rule\'s "except".\n'
  )
}
