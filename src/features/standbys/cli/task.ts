/** `skein task hold`, `release` and `take-over`. */
import { CommandError, type Command } from '../../../cli/parser/command.ts'
import { TIMEOUT_FLAG, progressTimeoutMs } from '../../../cli/progress-timeout.ts'

const ONE_TASK = { usage: 'SERVICE|TASK', minimum: 1, maximum: 1, flags: [] } as const

export const hold: Command = {
  ...ONE_TASK,
  short: 'Stop a task on this node until it is released',
  async run({ client, console }, { positionals: [name = ''] }) {
    const { Name } = await client.request('POST /skein/tasks/{name}/hold', { parameters: { name } })
    console.write(`${Name} is held on this node. To let it run again: skein task release ${Name}\n`)
    return 0
  },
}

export const release: Command = {
  ...ONE_TASK,
  short: 'Let a held task run again',
  async run({ client, console }, { positionals: [name = ''] }) {
    const { Name } = await client.request('POST /skein/tasks/{name}/release', {
      parameters: { name },
    })
    console.write(`${Name} is no longer held.\n`)
    return 0
  },
}

export const takeOver: Command = {
  ...ONE_TASK,
  usage: '[OPTIONS] SERVICE|TASK',
  short: 'Make the standby on this node take over',
  flags: [
    {
      name: 'accept-stale',
      kind: 'boolean',
      help: "Start on this node's copy, even if the primary has newer data",
    },
    {
      name: 'from',
      kind: 'string',
      help: "Start on this kept volume, and keep the primary's data instead",
    },
    {
      ...TIMEOUT_FLAG,
      help: 'Call the takeover off after this long (0 to wait forever) (default 5m)',
    },
  ],
  async run(context, args) {
    const parameters = { name: args.positionals[0] ?? '' }
    const timeout = String(progressTimeoutMs(args) / 1000)
    const from = args.text('from')
    const query = {
      timeout,
      ...(args.flag('accept-stale') && { acceptStale: '1' }),
      ...(from !== undefined && { from }),
    }
    const signal = context.interruption()
    try {
      const { Name } = await context.client.request('POST /skein/tasks/{name}/take-over', {
        parameters,
        query,
        signal,
      })
      context.console.write(`${Name} is now running on this node.\n`)
      return 0
    } catch (error) {
      if (!signal.aborted) throw error
      const message = 'the takeover was called off, unless it had just finished; see: skein status'
      throw new CommandError(message, { exitCode: 130 })
    }
  },
}
