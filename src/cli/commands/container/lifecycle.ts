/** `skein start | stop | restart | kill | wait | rm` */
import { Semaphore } from '../../../base/semaphore.ts'
import { ApiError } from '../../../client/connection.ts'
import { ContainerApi } from '../../client/container-api.ts'
import { parseInteger } from '../../flags/limit-flags.ts'
import { DETACH_KEYS_FLAG } from '../../flags/run-flags.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../../parser/command.ts'
import { runForEach } from '../run-for-each.ts'
import { checkForeground, runInForeground } from './foreground.ts'

/** Each request needs its own SSH session, and sshd allows ten per login by default. */
const CONCURRENT_REQUESTS_MAX = 8

const SIGNAL_FLAG = {
  name: 'signal',
  short: 's',
  kind: 'string',
  help: 'Signal to send to the container',
} as const

export const start: Command = {
  usage: '[OPTIONS] CONTAINER [CONTAINER...]',
  short: 'Start one or more stopped containers',
  minimum: 1,
  flags: [
    {
      name: 'attach',
      short: 'a',
      kind: 'boolean',
      help: 'Attach STDOUT and STDERR, and forward signals',
    },
    { ...DETACH_KEYS_FLAG, needs: ['attach', 'interactive'] },
    { name: 'interactive', short: 'i', kind: 'boolean', help: 'Also attach STDIN' },
  ],
  run(context, args) {
    if (args.flag('attach') || args.flag('interactive')) return startAttached(context, args)
    // Containers start in the order given, because a later one may depend on an earlier one.
    return runForEach(context, args.positionals, async (name) => {
      await new ContainerApi(context.client, name).start()
      return name
    })
  },
}

export const stop = stopCommand('stop', 'Stop one or more running containers')

export const restart = stopCommand('restart', 'Restart one or more containers')

function stopCommand(action: 'stop' | 'restart', short: string): Command {
  return {
    usage: '[OPTIONS] CONTAINER [CONTAINER...]',
    short,
    minimum: 1,
    flags: [
      SIGNAL_FLAG,
      {
        name: 'time',
        kind: 'string',
        value: 'int',
        help: 'Same as --timeout',
        unusedWith: ['timeout'],
      },
      {
        name: 'timeout',
        short: 't',
        kind: 'string',
        value: 'int',
        help: 'Seconds to wait before killing the container (-1 to wait forever)',
      },
    ],
    run(context, args) {
      const seconds = parseInteger(args, 'timeout') ?? parseInteger(args, 'time')
      const query = { t: seconds?.toString(), signal: args.text('signal') }
      return runConcurrently(context, args.positionals, (container) => container[action](query))
    },
  }
}

export const kill: Command = {
  usage: '[OPTIONS] CONTAINER [CONTAINER...]',
  short: 'Kill one or more running containers',
  minimum: 1,
  flags: [SIGNAL_FLAG],
  run(context, args) {
    const signal = args.text('signal') ?? 'KILL'
    return runConcurrently(context, args.positionals, (container) => container.kill(signal))
  },
}

export const wait: Command = {
  usage: 'CONTAINER [CONTAINER...]',
  short: 'Wait for one or more containers to exit, and print their exit codes',
  minimum: 1,
  flags: [],
  run(context, args) {
    const { signal } = new AbortController()
    return runForEach(context, args.positionals, async (name) => {
      const exitCode = await new ContainerApi(context.client, name).watchExit('not-running', signal)
      return String(await exitCode())
    })
  },
}

export const remove: Command = {
  usage: '[OPTIONS] CONTAINER [CONTAINER...]',
  short: 'Remove one or more containers',
  minimum: 1,
  flags: [
    { name: 'force', short: 'f', kind: 'boolean', help: 'Kill the container if it is running' },
    { name: 'volumes', short: 'v', kind: 'boolean', help: 'Also remove its anonymous volumes' },
  ],
  async run(context, args) {
    const force = args.flag('force') ? '1' : undefined
    const query = { force, v: args.flag('volumes') ? '1' : undefined }
    let hasFailed = false
    await runConcurrently(context, args.positionals, (container) =>
      container.remove(query).catch((error: unknown) => {
        // As in Docker, `rm -f` reports a missing container but still succeeds.
        hasFailed ||= force === undefined || !(error instanceof ApiError && error.status === 404)
        throw error
      }),
    )
    return Number(hasFailed)
  },
}

async function startAttached({ client }: CommandContext, args: Arguments): Promise<number> {
  const [name = '', ...others] = args.positionals
  if (others.length > 0) {
    throw new CommandError('you cannot start and attach multiple containers at once')
  }
  const container = new ContainerApi(client, name)
  const { Config: config, HostConfig: host } = await container.inspect()
  const options = {
    hasInput: args.flag('interactive') && config.OpenStdin,
    hasOutput: true,
    hasErrors: true,
    hasTerminal: config.Tty,
    detachKeys: args.text('detach-keys'),
    forwardsSignals: true,
    isAutoRemoved: host.AutoRemove === true,
  }
  checkForeground(options)
  return runInForeground(container, options, () => container.start())
}

/**
 * Acts on the containers concurrently, so that their grace periods overlap, and reports the results
 * in the order of `names`. Resolves to the exit code.
 */
function runConcurrently(
  context: CommandContext,
  names: readonly string[],
  action: (container: ContainerApi) => Promise<void>,
): Promise<number> {
  const semaphore = new Semaphore(CONCURRENT_REQUESTS_MAX)
  const containers = new Map(names.map((name) => [name, new ContainerApi(context.client, name)]))
  const { signal } = new AbortController()
  const act = (container: ContainerApi): Promise<void> =>
    semaphore.run(signal, () => action(container))
  const results = new Map([...containers].map(([name, container]) => [name, act(container)]))
  // Marks the failures as handled until their turn comes.
  void Promise.allSettled(results.values())
  return runForEach(context, [...results.keys()], async (name) => {
    await results.get(name)
    return name
  })
}
