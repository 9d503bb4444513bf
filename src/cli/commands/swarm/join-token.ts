/** `skein swarm join-token`: the tokens of the two roles, and labelled worker tokens. */
import type { JoinTokenRequest } from '../../../api/swarm/swarm-schema.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import { ignoreStatus } from '../../../client/connection-errors.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { FULL_ACCESS_GROUP, HIDDEN } from '../../../http/callers.ts'
import { parsePairs } from '../../flags/service-parts.ts'
import { agoText, byName, labelsText } from '../../output/human.ts'
import { printRows } from '../../output/table.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, FORMAT_FLAG, invalidFlag, usageError } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { checkArgumentCount } from '../../parser/parse-arguments.ts'
import { warnAboutNodeLabels } from '../node/label-warnings.ts'
import { runForEach } from '../run-for-each.ts'

type Role = JoinTokenRequest['Role']

/** One form of the command, which its first argument selects. */
interface Form extends Pick<Command, 'minimum' | 'maximum' | 'run'> {
  readonly flags: readonly string[]
}

const ROLE_FORM = { minimum: 0, maximum: 0, flags: ['quiet', 'rotate', 'once'] }
const LIST: Form = { minimum: 0, maximum: 0, flags: ['quiet', 'format'], run: list }
const REMOVE: Form = { minimum: 1, flags: [], run: remove }

const FORMS: ReadonlyMap<string, Form> = new Map([
  ['worker', { ...ROLE_FORM, run: (context, args) => showRoleToken(context, args, 'worker') }],
  ['manager', { ...ROLE_FORM, run: (context, args) => showRoleToken(context, args, 'manager') }],
  ['create', { minimum: 1, maximum: 1, flags: ['quiet', 'label', 'max-uses'], run: create }],
  ['show', { minimum: 1, maximum: 1, flags: ['quiet'], run: show }],
  ['ls', LIST],
  ['list', LIST],
  ['rm', REMOVE],
  ['remove', REMOVE],
])

export const joinToken: Command = {
  usage: '[OPTIONS] (worker|manager|create NAME|show NAME|ls|rm NAME...)',
  short: 'Manage join tokens',
  examples: [
    { help: 'Print the command that adds a worker', line: 'skein swarm join-token worker' },
    {
      help: 'Create a worker token that labels each node that joins with it',
      line: 'skein swarm join-token create north --label skein.site=north',
    },
    {
      help: 'Write a file with which a machine joins by itself',
      line: 'skein swarm join-token show north > join-token',
    },
    { help: 'List the labelled tokens', line: 'skein swarm join-token ls' },
    { help: 'Stop a token from admitting more nodes', line: 'skein swarm join-token rm north' },
  ],
  // Each form checks its own arguments.
  minimum: 0,
  flags: [
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Only display token (with ls, the names)' },
    {
      name: 'rotate',
      kind: 'boolean',
      help: 'Rotate join token (with worker, also all labelled tokens)',
    },
    { name: 'once', kind: 'boolean', help: 'Generate a single-use token' },
    { name: 'label', kind: 'list', help: 'With create, a label for the nodes ("key=value")' },
    {
      name: 'max-uses',
      kind: 'uint',
      help: 'With create, the number of nodes that the token admits (default unlimited)',
    },
    FORMAT_FLAG,
  ],
  async run(context, args) {
    const [word = 'worker'] = args.positionals
    // Docker's forms keep Docker's message.
    if (word === 'worker' || word === 'manager')
      checkArgumentCount({ minimum: 1, maximum: 1 }, 'skein swarm join-token', args)
    const form = FORMS.get(word)
    if (form === undefined) {
      const advice = 'use worker, manager, create NAME, show NAME, ls or rm NAME'
      throw new CommandError(`unknown role ${word}; ${advice}`)
    }
    const rest = args.withoutFirstPositional()
    checkArgumentCount(form, `skein swarm join-token ${word}`, rest)
    const unused = joinToken.flags.find(({ name }) => args.has(name) && !form.flags.includes(name))
    if (unused !== undefined) throw usageError(`--${unused.name} cannot be used with ${word}`)
    return await form.run(context, rest)
  },
}

async function showRoleToken(
  context: CommandContext,
  args: Arguments,
  role: Role,
): Promise<number> {
  if (args.flag('once') && args.flag('rotate')) {
    throw new CommandError('--once and --rotate cannot be used together')
  }
  if (args.flag('rotate')) await rotateToken(context, role, args)
  const token = args.flag('once')
    ? await createSingleUseToken(context, role)
    : await fetchJoinToken(context, role)
  await printToken(context, args, { role, token })
  if (args.flag('once') && !args.flag('quiet'))
    context.console.write('This token can be used by only one node.\n\n')
  return 0
}

async function create(context: CommandContext, args: Arguments): Promise<number> {
  const [Name = ''] = args.positionals
  const MaxUses = args.number('max-uses', 'uint')
  if (MaxUses === 0) throw invalidFlag('max-uses', '0', 'must be at least 1')
  const body = { Name, Labels: parsePairs(args.list('label')), ...withoutUndefined({ MaxUses }) }
  await warnAboutNodeLabels(context, body.Labels)
  const created = await context.client.request('POST /skein/swarm/labelled-tokens', { body })
  await printToken(context, args, { role: 'worker', token: created.JoinTokens.Worker })
  return 0
}

async function show(context: CommandContext, args: Arguments): Promise<number> {
  const token = await fetchLabelledToken(context, args.positionals[0] ?? '')
  await printToken(context, args, { role: 'worker', token })
  return 0
}

async function list(context: CommandContext, args: Arguments): Promise<number> {
  const tokens = await context.client.request('GET /skein/swarm/labelled-tokens')
  const rows = tokens
    .toSorted((a, b) => byName(a.Name, b.Name))
    .map(({ Name, Labels, Uses, MaxUses, CreatedAt }) => ({
      Name,
      Labels: labelsText(Labels),
      Uses: MaxUses === undefined ? String(Uses) : `${Uses}/${MaxUses}`,
      CreatedAt: agoText(CreatedAt, context.now()),
    }))
  const columns = [
    ['NAME', 'Name'],
    ['LABELS', 'Labels'],
    ['USES', 'Uses'],
    ['CREATED', 'CreatedAt'],
  ] as const
  await printRows(context, rows, { args, identifier: 'Name', columns })
  return 0
}

function remove(context: CommandContext, args: Arguments): Promise<number> {
  return runForEach({ ...context, isDestructive: true }, args.positionals, async (name) => {
    const parameters = { name }
    await context.client.request('DELETE /skein/swarm/labelled-tokens/{name}', { parameters })
    return name
  })
}

async function printToken(
  { client, console }: CommandContext,
  args: Arguments,
  { role, token }: { readonly role: Role; readonly token: string },
): Promise<void> {
  if (args.flag('quiet')) return console.write(`${token}\n`)
  const api = new SwarmApi(client)
  const node = await api.node(await api.resolveNodeReference('self'))
  console.write(joinInstructions(role, token, node.ManagerStatus?.Addr ?? node.Status.Addr))
}

export function joinInstructions(role: Role, token: string, address: string): string {
  return (
    `To add a ${role} to this swarm, run the following command:\n\n` +
    `    skein swarm join --token ${token} ${address}\n\n`
  )
}

async function fetchJoinToken({ client }: CommandContext, role: Role): Promise<string> {
  const { JoinTokens: tokens } = await new SwarmApi(client).swarm()
  const token = role === 'worker' ? tokens.Worker : tokens.Manager
  if (token !== HIDDEN) return token
  throw new CommandError(
    `only root and members of the ${FULL_ACCESS_GROUP} group can view join tokens`,
  )
}

export async function fetchLabelledToken(
  { client }: CommandContext,
  name: string,
): Promise<string> {
  if (name === '') throw new CommandError('the name of the join token is empty')
  const parameters = { name }
  const found = await client.request('GET /skein/swarm/labelled-tokens/{name}', { parameters })
  return found.JoinTokens.Worker
}

export async function createSingleUseToken(
  { client }: CommandContext,
  role: Role,
): Promise<string> {
  return (await client.request('POST /skein/swarm/join-tokens', { body: { Role: role } })).Token
}

async function rotateToken(context: CommandContext, role: Role, args: Arguments): Promise<void> {
  const { client, console } = context
  const swarm = await new SwarmApi(client).swarm()
  const rotatesLabelled = role === 'worker' && (await hasLabelledTokens(context))
  await client.call('POST', '/swarm/update', {
    query: {
      version: String(swarm.Version.Index),
      rotateWorkerToken: String(role === 'worker'),
      rotateManagerToken: String(role === 'manager'),
    },
    body: swarm.Spec,
  })
  if (args.flag('quiet')) return
  console.write(`Successfully rotated ${role} join token.\n\n`)
  if (!rotatesLabelled) return
  console.writeError(
    'The labelled tokens were rotated too. To get a new one: skein swarm join-token show NAME\n\n',
  )
}

async function hasLabelledTokens({ client }: CommandContext): Promise<boolean> {
  // Daemons of earlier releases do not have the route.
  const request = client.request('GET /skein/swarm/labelled-tokens')
  return ((await request.catch(ignoreStatus(404, 501))) ?? []).length > 0
}
