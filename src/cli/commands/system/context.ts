/** `skein context` manages named daemon addresses. */
import { lookalikeWarnings } from '../../../base/suggestions.ts'
import { CommandError, FORMAT_FLAG, OBJECT_FORMAT_FLAG, QUIET_FLAG } from '../../parser/command.ts'
import {
  usageError,
  rejectFlags,
  type Command,
  type CommandContext,
  type Flag,
} from '../../parser/command.ts'
import type { Arguments } from '../../parser/arguments.ts'
import type { HostContext } from '../../client/contexts.ts'
import { ContextHosts } from '../../client/failover/context-hosts.ts'
import { DEFAULT_CONTEXT, contextHost, readContexts, writeContexts } from '../../client/contexts.ts'
import { parseHost, resolveHost, selectedContext } from '../../client/hosts.ts'
import { byName } from '../../output/human.ts'
import { isTable, printRows } from '../../output/table.ts'
import { inspectAll } from '../inspect.ts'

export const NAME_PATTERN = /^[a-zA-Z0-9][\w.+-]*$/

const FLAGS: readonly Flag[] = [
  {
    name: 'host',
    kind: 'list',
    value: 'address',
    help: 'Daemon address: ssh://[USER@]HOST or unix:///path. Repeat it to name further managers.',
  },
  {
    name: 'docker',
    kind: 'string',
    value: 'host=address',
    help: "Daemon address in Docker's syntax (an alternative to --host)",
  },
  { name: 'description', kind: 'string', help: 'Description of the context' },
]

export const create: Command = {
  usage: '[OPTIONS] CONTEXT',
  short: "Create a context, a name for a daemon's address",
  needsNoDaemon: true,
  minimum: 1,
  maximum: 1,
  flags: FLAGS,
  examples: [
    {
      help: 'Use the second manager whenever the first is down',
      line: 'skein context create site --host ssh://root@node1 --host ssh://root@node2',
    },
  ],
  run({ environment, console }, args) {
    const [name = ''] = args.positionals
    if (!NAME_PATTERN.test(name)) {
      throw new CommandError(`context name "${name}" is invalid: use letters, digits and _.+-`)
    }
    const hosts = givenHosts(args)
    if (hosts === undefined) {
      throw new CommandError('a daemon address is required, for example --host ssh://root@ship')
    }
    const stored = readContexts(environment)
    if (name === DEFAULT_CONTEXT || Object.hasOwn(stored.contexts, name)) {
      throw new CommandError(`context "${name}" already exists`)
    }
    for (const warning of lookalikeWarnings('context', name, Object.keys(stored.contexts)))
      console.writeError(`${warning}\n`)
    const added = { ...hosts, description: args.text('description') ?? '' }
    writeContexts(environment, { ...stored, contexts: { ...stored.contexts, [name]: added } })
    console.write(`${name}\n`)
    return Promise.resolve(0)
  },
}

export const update: Command = {
  usage: '[OPTIONS] CONTEXT',
  short: "Replace a context's addresses or its description",
  needsNoDaemon: true,
  minimum: 1,
  maximum: 1,
  flags: FLAGS,
  run({ environment, console }, args) {
    const [name = ''] = args.positionals
    contextHost(environment, name)
    const stored = readContexts(environment)
    const old = stored.contexts[name]
    if (old === undefined) throw new CommandError(`context "${name}" cannot be changed`)
    const [hosts, description] = [givenHosts(args), args.text('description')]
    if ((hosts ?? description) === undefined) throw usageError('give --host or --description')
    // New addresses may lead to another swarm, so the old one's ID is dropped with the old ones.
    const updated = { ...(hosts ?? old), description: description ?? old.description }
    writeContexts(environment, { ...stored, contexts: { ...stored.contexts, [name]: updated } })
    console.write(`${name}\n`)
    return Promise.resolve(0)
  },
}

/** @throws CommandError */
function givenHosts(args: Arguments): Pick<HostContext, 'host' | 'fallbacks'> | undefined {
  if (args.has('host')) rejectFlags(args, ['docker'], 'cannot be used with --host')
  const docker = /^host=(.+)$/.exec(args.text('docker') ?? '')?.slice(1) ?? []
  const addresses = (args.has('host') ? args.list('host') : docker)
    .flatMap((text) => text.trim().split(/[\s,]+(?=ssh:|unix:)/))
    .map((text) => parseHost(text.trim()))
  const [host, ...fallbacks] = new Set(addresses)
  if (host === undefined) return undefined
  return fallbacks.length === 0 ? { host } : { host, fallbacks }
}

/** Returns the hosts that a context tries after its first, including known machines. */
function fallbacksOf(context: CommandContext, name: string): string[] {
  const stored = readContexts(context.environment).contexts[name]
  return stored === undefined ? [] : new ContextHosts(context, name, stored).fallbacks()
}

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List contexts',
  needsNoDaemon: true,
  readsHostChoice: true,
  minimum: 0,
  maximum: 0,
  flags: [FORMAT_FLAG, { ...QUIET_FLAG, help: 'Only show context names' }],
  async run(context, args) {
    const { environment, hostChoice = {} } = context
    const { contexts } = readContexts(environment)
    const current = selectedContext(hostChoice, environment)
    const rows = [DEFAULT_CONTEXT, ...Object.keys(contexts).toSorted(byName)].map((Name) => ({
      Name,
      Description: contexts[Name]?.description ?? 'The local daemon',
      DockerEndpoint: contextHost(environment, Name),
      Current: Name === current,
      Fallbacks: fallbacksOf(context, Name).join(', '),
    }))
    // Scripts that read the table expect the endpoint in the last column.
    const showsFallbacks = context.console.isTerminal && rows.some((row) => row.Fallbacks !== '')
    await printRows(context, rows, {
      args,
      identifier: 'Name',
      columns: [
        ['NAME', (row) => `${row['Name']}${row['Current'] === true ? ' *' : ''}`],
        ['DESCRIPTION', 'Description'],
        ['ENDPOINT', 'DockerEndpoint'],
        ...(showsFallbacks ? [['FALLBACKS', 'Fallbacks'] as const] : []),
      ],
    })
    if (isTable(args) && !args.flag('quiet')) warnIfOverridden(context)
    return 0
  },
}

export const use: Command = {
  usage: 'CONTEXT',
  short: 'Set the current context',
  needsNoDaemon: true,
  examples: [
    { help: 'Send the following commands to the swarm "shop"', line: 'skein context use shop' },
  ],
  minimum: 1,
  maximum: 1,
  flags: [],
  run({ environment, console }, args) {
    const [current = ''] = args.positionals
    contextHost(environment, current)
    writeContexts(environment, { ...readContexts(environment), current })
    console.write(`${current}\n`)
    warnIfOverridden({ console, environment })
    return Promise.resolve(0)
  },
}

export function warnIfOverridden({
  console,
  environment,
}: Pick<CommandContext, 'console' | 'environment'>): void {
  const variable = ['SKEIN_HOST', 'DOCKER_HOST', 'SKEIN_CONTEXT'].find((name) => environment[name])
  if (variable === undefined) return
  console.writeError(`WARNING: ${variable} is set and overrides the current context\n`)
}

export const show: Command = {
  usage: '',
  short: 'Print the name of the current context',
  needsNoDaemon: true,
  readsHostChoice: true,
  minimum: 0,
  maximum: 0,
  flags: [],
  run({ environment, console, hostChoice = {} }) {
    const name = selectedContext(hostChoice, environment)
    contextHost(environment, name)
    console.write(`${name}\n`)
    return Promise.resolve(0)
  },
}

export const remove: Command = {
  usage: '[OPTIONS] CONTEXT [CONTEXT...]',
  short: 'Remove one or more contexts',
  needsNoDaemon: true,
  minimum: 1,
  flags: [
    { name: 'force', short: 'f', kind: 'boolean', help: 'Force the removal of a context in use' },
  ],
  run({ environment, console }, args) {
    for (const name of args.positionals) {
      if (name === DEFAULT_CONTEXT) throw new CommandError(`context "${name}" cannot be removed`)
      contextHost(environment, name)
      const { current, contexts } = readContexts(environment)
      if (name === current && !args.flag('force')) {
        throw new CommandError(
          `context "${name}" is in use: switch to another one first, or use --force`,
        )
      }
      const { [name]: _removed, ...remaining } = contexts
      const next = name === current ? DEFAULT_CONTEXT : current
      writeContexts(environment, { current: next, contexts: remaining })
      console.write(`${name}\n`)
    }
    return Promise.resolve(0)
  },
}

export const inspect: Command = {
  usage: '[OPTIONS] [CONTEXT...]',
  short: 'Display detailed information on one or more contexts',
  needsNoDaemon: true,
  readsHostChoice: true,
  minimum: 0,
  flags: [OBJECT_FORMAT_FLAG],
  run(context, args) {
    const current = selectedContext(context.hostChoice ?? {}, context.environment)
    const names = args.positionals.length === 0 ? [current] : args.positionals
    return inspectAll(context, args, {
      names,
      load: (name) => Promise.resolve(contextJson(context, name)),
    })
  },
}

function contextJson(context: CommandContext, Name: string): object {
  const { environment, hostChoice = {} } = context
  // The default context stands for an address that was given directly.
  const isSelected = Name === selectedContext(hostChoice, environment)
  const Host = isSelected ? resolveHost(hostChoice, environment) : contextHost(environment, Name)
  const stored = readContexts(environment).contexts[Name]
  return {
    Name,
    Metadata: { Description: stored?.description ?? '' },
    Endpoints: { docker: { Host, SkipTLSVerify: false } },
    Fallbacks: fallbacksOf(context, Name),
    SwarmID: stored?.swarmId ?? '',
  }
}
