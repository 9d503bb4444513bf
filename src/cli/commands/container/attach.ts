/** `skein attach`: as docker's, and on any node. */
import type { Command, CommandContext } from '../../parser/command.ts'
import { assertTerminal, joinSession } from '../../client/terminal-session.ts'

/** Signals that go to the program instead of ending this one. */
const PASSED = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const

interface ContainerJson {
  readonly Id: string
  readonly Config: { readonly Tty: boolean; readonly OpenStdin: boolean }
  readonly State: { readonly Running: boolean; readonly ExitCode: number }
}

/** `attach` */
export const attach: Command = {
  usage: '[OPTIONS] CONTAINER',
  short: 'Attach to the program of a container, on any node: SERVICE.SLOT names one',
  minimum: 1,
  maximum: 1,
  flags: [
    { name: 'detach-keys', kind: 'string', help: 'Keys by which one leaves the program' },
    { name: 'no-stdin', kind: 'boolean', help: 'Do not attach STDIN' },
  ],
  async run({ client }, given) {
    const name = encodeURIComponent(given.positionals[0] ?? '')
    const { Config: config } = (await client.get(`/containers/${name}/json`)) as ContainerJson
    const hasInput = config.OpenStdin && !given.flag('no-stdin')
    if (config.Tty && hasInput) assertTerminal()
    const query = {
      stream: '1',
      stdout: '1',
      stderr: '1',
      stdin: hasInput ? '1' : undefined,
      detachKeys: given.text('detach-keys'),
    }
    const connection = await client.openSession(`/containers/${name}/attach`, { query })
    const stopPassing = config.Tty ? () => {} : passSignals(client, name)
    try {
      await joinSession(connection, {
        hasInput,
        hasTerminal: config.Tty,
        resize: (rows, columns) => {
          const size = { h: String(rows), w: String(columns) }
          return client.call('POST', `/containers/${name}/resize`, { query: size })
        },
      })
    } finally {
      stopPassing()
    }
    const { State: state } = (await client.get(`/containers/${name}/json`)) as ContainerJson
    return state.Running ? 0 : state.ExitCode
  },
}

function passSignals(client: CommandContext['client'], name: string): () => void {
  const pass = (signal: NodeJS.Signals): void => {
    // It may have ended just now; its output says so.
    void client.call('POST', `/containers/${name}/kill`, { query: { signal } }).catch(() => {})
  }
  for (const signal of PASSED) process.on(signal, pass)
  return () => {
    for (const signal of PASSED) process.off(signal, pass)
  }
}
