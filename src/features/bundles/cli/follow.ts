/** `skein bundle follow` */
import { resolve } from 'node:path'
import { at } from '../../../base/assert.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, usageError, type Command, type Flag } from '../../../cli/parser/command.ts'
import type { CommandContext } from '../../../cli/parser/command.ts'
import { DEPLOY_TIMEOUT_FLAG } from '../../../cli/progress-timeout.ts'
import { readRoot } from '../../../cli/signing/trust-directory.ts'
import { readBytes, readSource } from '../../../compose/source-text.ts'
import type { FollowRequest } from '../api-types.ts'
import { CHECK_FLAGS, awaitCheck, fetchChannel } from './channel-check.ts'
import { ROOT_FLAG, SITE_FLAGS, readSite } from './site.ts'

const FLAGS: readonly Flag[] = [
  {
    name: 'alert-after',
    kind: 'duration',
    help: 'Report an outage or an update that lasts this long (0 for never) (default 24h)',
  },
  {
    name: 'ca-file',
    kind: 'string',
    value: 'file',
    help: "Trust this CA for the channel's server",
  },
  {
    name: 'credentials-file',
    kind: 'string',
    value: 'file',
    help: 'Read USER:PASSWORD for basic authentication from a file, or "-" to read from stdin',
  },
  { name: 'max-size', kind: 'bytes', help: 'Refuse a bundle that is larger (default 8GiB)' },
  { name: 'name', kind: 'string', help: "The channel's stack (default: the one in its index)" },
  { name: 'prune', kind: 'boolean', help: 'Prune services that are no longer in the stack' },
  {
    name: 'schedule',
    kind: 'string',
    value: 'cron',
    help: 'When to check for updates and apply them (default "*/15 * * * *")',
  },
  { name: 'skip-release', kind: 'boolean', help: 'Do not roll out included releases of Skein' },
  { name: 'timezone', kind: 'string', help: 'Time zone of the schedule (default "UTC")' },
  {
    name: 'token-file',
    kind: 'string',
    value: 'file',
    help: 'Read a bearer token from a file, or "-" to read from stdin',
  },
  ROOT_FLAG,
  DEPLOY_TIMEOUT_FLAG,
  ...SITE_FLAGS,
  ...CHECK_FLAGS,
]

export const follow: Command = {
  usage: '[OPTIONS] URL|PATH',
  short: "Keep a stack up to date from a channel, or change a channel's settings",
  examples: [
    {
      help: 'Follow a channel, and apply updates between 02:00 and 04:00',
      line: 'skein bundle follow -e SITE=oslo --schedule "*/10 2-3 * * *" https://example.com',
    },
    {
      help: 'Apply updates whenever a USB drive is mounted on a manager',
      line: 'skein bundle follow --name shop --schedule "* * * * *" --alert-after 0 /mnt/shop',
    },
  ],
  minimum: 1,
  maximum: 1,
  isLongLived: true,
  flags: FLAGS,
  async run(context, args) {
    const body = await requestOf(context, args)
    const request = await context.client.request('POST /skein/channels', { body })
    const { Source, Schedule, Timezone, HasCredentials } = await fetchChannel(context, request.Name)
    context.console.write(
      `Stack ${request.Name} follows ${Source} on the schedule "${Schedule}" (${Timezone}).\n`,
    )
    if (HasCredentials && Source.startsWith('http:'))
      context.console.writeError('WARNING: without https://, the credentials are not encrypted.\n')
    return await awaitCheck(context, args, request)
  },
}

async function requestOf(context: CommandContext, args: Arguments): Promise<FollowRequest> {
  const location = at(args.positionals, 0)
  const inputs = ['credentials-file', 'token-file', 'ca-file', 'env-file', 'secret']
  if (inputs.flatMap((name) => args.list(name)).filter((text) => /(?:^|=)-$/.test(text)).length > 1)
    throw usageError('only one option can read from stdin')
  const { site, problems } = await readSite(context, args)
  if (problems.length > 0) throw new CommandError(problems.join('\n'))
  const [root, ca] = [args.text('root'), args.text('ca-file')]
  const switchOf = (name: string) => (args.has(name) ? args.flag(name) : undefined)
  const variables = Object.entries(site.variables).flatMap(([name, value]) =>
    value === undefined ? [] : [[name, value] as const],
  )
  return {
    Source: location.includes('://') || location.startsWith('/') ? location : resolve(location),
    Name: args.text('name'),
    Schedule: args.text('schedule'),
    Timezone: args.text('timezone'),
    MaxSize: args.number('max-size', 'bytes'),
    AlertAfter: args.number('alert-after', 'duration'),
    Timeout: args.number('timeout', 'duration'),
    Prune: switchOf('prune'),
    SkipRelease: switchOf('skip-release'),
    Variables: Object.fromEntries(variables),
    ReplaceVariables: site.hasEnvFile,
    Secrets: Object.fromEntries([...site.secretFiles].map(readSecret)),
    Authorization: readAuthorization(args),
    CA: ca === undefined ? undefined : readSource(ca),
    Root: root === undefined ? undefined : await readRoot(root),
    DownloadOnly: args.flag('download-only'),
  }
}

function readSecret([name, path]: readonly [string, string]): [string, string] {
  const bytes = readBytes(path)
  if (bytes.length === 0) throw new CommandError(`secret ${name}: ${path} is empty`)
  return [name, bytes.toString('base64')]
}

function readAuthorization(args: Arguments): string | undefined {
  const [basic, bearer] = [args.text('credentials-file'), args.text('token-file')]
  if (basic !== undefined && bearer !== undefined)
    throw usageError('give either --credentials-file or --token-file')
  if (bearer !== undefined) {
    const token = readSource(bearer).trim()
    if (/^[!-~]+$/.test(token)) return `Bearer ${token}`
    throw new CommandError('--token-file must contain one token, without spaces')
  }
  if (basic === undefined) return undefined
  const credentials = readSource(basic).trim()
  if (/^[^:\n]+:.*$/.test(credentials))
    return `Basic ${Buffer.from(credentials).toString('base64')}`
  throw new CommandError('--credentials-file must contain one line of the form USER:PASSWORD')
}
