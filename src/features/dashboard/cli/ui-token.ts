/** `skein ui token` */
import { ROLES } from '../credentials.ts'
import { oneOf } from '../../../cli/flags/daemon-values.ts'
import { agoText, byName } from '../../../cli/output/human.ts'
import { printRows } from '../../../cli/output/table.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { FORMAT_FLAG, usageError } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { runForEach } from '../../../cli/commands/run-for-each.ts'

/** Someone who types one of these expects a subcommand, and must not get a token by accident. */
const VERBS = /^(?:add|create|delete|help|inspect|list|ls|new|remove|revoke|rm|show)$/

export const token: Command = {
  usage: '[OPTIONS] [NAME...]',
  short:
    'Create a token for the dashboard that this node serves with "skein daemon --ui-addr", and ' +
    'print a link that signs in with it. The audit log shows the name of the token.',
  minimum: 0,
  flags: [
    { ...FORMAT_FLAG, help: `With --list: ${FORMAT_FLAG.help}` },
    { name: 'list', kind: 'boolean', help: 'List the tokens instead' },
    { name: 'revoke', kind: 'boolean', help: 'Revoke the named tokens, and end their sessions' },
    {
      name: 'role',
      kind: 'string',
      help: 'Role of the new token ("read-only", "full") (default "read-only")',
    },
  ],
  run(context, args) {
    const modes = ['list', 'revoke'].filter((name) => args.flag(name))
    if (modes.length + Number(args.has('role')) > 1) {
      throw usageError('use only one of --list, --revoke and --role')
    }
    if (args.flag('list')) return list(context, args)
    if (args.has('format')) throw usageError('--format and --json can only be used with --list')
    return args.flag('revoke') ? revoke(context, args.positionals) : create(context, args)
  },
}

async function create({ client, console }: CommandContext, args: Arguments): Promise<number> {
  const [name = '', ...others] = args.positionals
  if (others.length > 0 || VERBS.test(name)) {
    throw usageError(
      'to create a token, give only its name; to manage tokens, use --list or --revoke',
    )
  }
  if (!args.has('role') && ROLES.some((role) => role === name)) {
    throw usageError(`"${name}" would be the token's name; to choose its role, use --role ${name}`)
  }
  const body = { Name: name, Role: oneOf('role', args.text('role') ?? 'read-only', ROLES) }
  const created = await client.request('POST /skein/ui/tokens', { body })
  const [link, ...otherLinks] = created.Links
  console.writeError(
    `Created token ${created.Name} with ${created.Role} access. This link is shown only once, ` +
      'and works until the token is revoked:\n',
  )
  console.write(`${link}\n`)
  const notes = [
    ...(otherLinks.length === 0 ? [] : ['On other networks:', ...otherLinks]),
    ...(created.Fingerprint === ''
      ? []
      : [
          'If the browser warns about the certificate, check that its SHA-256 fingerprint is:',
          created.Fingerprint,
        ]),
    ...(created.Warning === '' ? [] : [`WARNING: the port is not open: ${created.Warning}`]),
  ]
  for (const note of notes) console.writeError(`${note}\n`)
  return 0
}

async function list(context: CommandContext, args: Arguments): Promise<number> {
  if (args.positionals.length > 0) throw usageError('--list does not take a name')
  const tokens = await context.client.request('GET /skein/ui/tokens')
  const rows = tokens
    .toSorted((a, b) => byName(a.Name, b.Name))
    .map((item) => ({ ...item, CreatedAt: agoText(item.CreatedAt, context.now()) }))
  await printRows(context, rows, {
    args,
    identifier: 'Name',
    columns: [
      ['NAME', 'Name'],
      ['ROLE', 'Role'],
      ['CREATED', 'CreatedAt'],
      ['CREATED BY', 'CreatedBy'],
    ],
  })
  return 0
}

function revoke(context: CommandContext, names: readonly string[]): Promise<number> {
  if (names.length === 0) throw usageError('--revoke requires the name of a token')
  return runForEach({ ...context, isDestructive: true }, names, async (name) => {
    await context.client.request('DELETE /skein/ui/tokens/{name}', { parameters: { name } })
    return name
  })
}
