/** The `create`, `ls`, `update` and `rm` commands of `skein key`. */
import { printObject } from '../../../cli/commands/inspect.ts'
import { runForEach } from '../../../cli/commands/run-for-each.ts'
import { agoText } from '../../../cli/output/human.ts'
import { printRows } from '../../../cli/output/table.ts'
import { FORMAT_FLAG, OBJECT_FORMAT_FLAG, QUIET_FLAG } from '../../../cli/parser/command.ts'
import { usageError } from '../../../cli/parser/command.ts'
import type { Command, Console, Flag } from '../../../cli/parser/command.ts'
import { GRANT_KINDS } from '../../../policy/deploy-keys/grants.ts'
import type { ChangedKeyJson } from '../api-types.ts'

const GRANT_FORMS = Object.entries(GRANT_KINDS).map(([kind, { value }]) =>
  value === undefined ? kind : `${kind}=${value}`,
)

const ALLOW_FLAG: Flag = {
  name: 'allow',
  kind: 'list',
  value: 'grant',
  help: `Let the stacks use something that is otherwise refused: ${GRANT_FORMS.join(', ')}`,
}

export const create: Command = {
  usage: '[OPTIONS] NAME --stack STACK',
  short: 'Create a key that can deploy, roll back and inspect only the given stacks',
  examples: [
    { help: 'Create a key for the CI job of a stack', line: 'skein key create ci --stack shop' },
    {
      help: 'Also let the stack publish a port and join a shared network',
      line: 'skein key create ci --stack shop --allow port=443 --allow network=proxy',
    },
  ],
  minimum: 1,
  maximum: 1,
  flags: [
    ALLOW_FLAG,
    OBJECT_FORMAT_FLAG,
    { ...QUIET_FLAG, help: 'Only display the key and any warnings' },
    { name: 'stack', kind: 'list', value: 'stack', help: 'Stack that the key may deploy' },
  ],
  async run(context, args) {
    const { client, console } = context
    const [Name = ''] = args.positionals
    const body = { Name, Stacks: args.list('stack'), Allow: args.list('allow') }
    if (body.Stacks.length === 0) throw usageError('name at least one stack with --stack')
    // A faulty template must fail before there is a key that cannot be shown again.
    const sample = { ...body, ID: '', CreatedAt: '', Warnings: [], Key: '' }
    await printObject({ console: { ...console, write: () => {} } }, args, sample)
    const key = await client.request('POST /skein/keys', { body })
    if (!(await printObject(context, args, key))) console.write(`${key.Key}\n`)
    if (!args.flag('quiet')) {
      console.writeError(
        `\n${description(key)}` +
          'It is shown only once. Store it as the secret variable SKEIN_KEY of your CI job,\n' +
          `which can then run: skein deploy ${key.Stacks[0]}\n`,
      )
    }
    warn(console, key)
    return 0
  },
}

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List deploy keys',
  minimum: 0,
  maximum: 0,
  flags: [FORMAT_FLAG, { ...QUIET_FLAG, help: 'Only display names' }],
  async run(context, args) {
    const rows = (await context.client.request('GET /skein/keys')).map((key) => ({
      ...key,
      Stacks: key.Stacks.join(', '),
      Allow: key.Allow.join(', '),
      CreatedAt: agoText(key.CreatedAt, context.now()),
    }))
    await printRows(context, rows, {
      args,
      identifier: 'Name',
      columns: [
        ['NAME', 'Name'],
        ['STACKS', 'Stacks'],
        ['CREATED', 'CreatedAt'],
        ['GRANTS', 'Allow'],
      ],
    })
    return 0
  },
}

export const update: Command = {
  usage: '[OPTIONS] DEPLOY-KEY',
  short: 'Change what the stacks of a deploy key may use',
  examples: [
    {
      help: 'Let the stack publish port 443 instead of port 80',
      line: 'skein key update ci --allow port=443 --disallow port=80',
    },
  ],
  minimum: 1,
  maximum: 1,
  flags: [ALLOW_FLAG, { name: 'disallow', kind: 'list', value: 'grant', help: 'Remove a grant' }],
  async run({ client, console }, args) {
    const [name = ''] = args.positionals
    const body = { Allow: args.list('allow'), Disallow: args.list('disallow') }
    if (body.Allow.length + body.Disallow.length === 0) {
      throw usageError('specify --allow or --disallow')
    }
    const key = await client.request('POST /skein/keys/{name}', { parameters: { name }, body })
    console.write(`${key.Name}\n`)
    console.writeError(description(key))
    warn(console, key)
    return 0
  },
}

export const remove: Command = {
  usage: 'DEPLOY-KEY [DEPLOY-KEY...]',
  short: 'Revoke one or more deploy keys, and close their connections',
  examples: [{ help: 'Revoke the key "ci"', line: 'skein key rm ci' }],
  minimum: 1,
  flags: [],
  run: (context, args) =>
    runForEach(context, args.positionals, async (name) => {
      await context.client.request('DELETE /skein/keys/{name}', { parameters: { name } })
      return name
    }),
}

function description({ Name, Stacks, Allow }: ChangedKeyJson): string {
  const width = Math.max(0, ...Allow.map(({ length }) => length))
  const grants = Allow.map((grant) => {
    const effect = GRANT_KINDS[grant.replace(/=.*/s, '')]?.effect ?? ''
    return `  ${grant.padEnd(width)}  ${effect}\n`
  })
  return (
    `The key ${Name} can deploy, roll back, inspect and read the logs of: ${Stacks.join(', ')}\n` +
    (grants.length === 0 ? 'It has no grants.\n' : `It has these grants:\n${grants.join('')}`)
  )
}

function warn(console: Console, { Warnings }: ChangedKeyJson): void {
  for (const warning of Warnings) console.writeError(`WARNING: ${warning}\n`)
}
