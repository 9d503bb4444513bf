/** `skein attach` works like `docker attach`, but reaches containers on any node. */
import type { Command, CommandContext } from '../../parser/command.ts'
import { assertTerminal, attachSession } from '../../client/terminal-session.ts'

/** Signals that are forwarded to the container instead of terminating the CLI. */
const FORWARDED_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const

interface ContainerJson {
  readonly Id: string
  readonly Config: { readonly Tty: boolean; readonly OpenStdin: boolean }
  readonly State: { readonly Running: boolean; readonly ExitCode: number }
}

export const attach: Command = {
  usage: '[OPTIONS] CONTAINER',
  short: 'Attach to a running container on any node. Use SERVICE.SLOT to refer to a task.',
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'detach-keys',
      kind: 'string',
      help: 'Override the key sequence for detaching from a container',
    },
    { name: 'no-stdin', kind: 'boolean', help: 'Do not attach STDIN' },
  ],
  async run({ client }, args) {
    const name = encodeURIComponent(args.positionals[0] ?? '')
    const { Config: config } = (await client.get(`/containers/${name}/json`)) as ContainerJson
    const hasInput = config.OpenStdin && !args.flag('no-stdin')
    if (config.Tty && hasInput) assertTerminal()
    const query = {
      stream: '1',
      stdout: '1',
      stderr: '1',
      stdin: hasInput ? '1' : undefined,
      detachKeys: args.text('detach-keys'),
    }
    const connection = await client.openSession(`/containers/${name}/attach`, { query })
    const stopForwarding = config.Tty ? () => {} : forwardSignals(client, name)
    try {
      await attachSession(connection, {
        hasInput,
        hasTerminal: config.Tty,
        resize: (rows, columns) => {
          const size = { h: String(rows), w: String(columns) }
          return client.call('POST', `/containers/${name}/resize`, { query: size })
        },
      })
    } finally {
      stopForwarding()
    }
    const { State: state } = (await client.get(`/containers/${name}/json`)) as ContainerJson
    return state.Running ? 0 : state.ExitCode
  },
}

function forwardSignals(client: CommandContext['client'], name: string): () => void {
  const forward = (signal: NodeJS.Signals): void => {
    // The container may have just exited, in which case its output stream ends too.
    void client.call('POST', `/containers/${name}/kill`, { query: { signal } }).catch(() => {})
  }
  for (const signal of FORWARDED_SIGNALS) process.on(signal, forward)
  return () => {
    for (const signal of FORWARDED_SIGNALS) process.off(signal, forward)
  }
}
