/** `skein attach` works like `docker attach`, but reaches containers on any node. */
import type { Command } from '../../parser/command.ts'
import { ContainerApi } from '../../client/container-api.ts'
import { assertTerminal, attachSession } from '../../client/terminal-session.ts'
import { DETACH_KEYS_FLAG } from '../../flags/run-flags.ts'
import { forwardSignals } from './foreground.ts'

export const attach: Command = {
  usage: '[OPTIONS] CONTAINER',
  short: 'Attach to a running container on any node. Use SERVICE.SLOT to refer to a task.',
  minimum: 1,
  maximum: 1,
  flags: [DETACH_KEYS_FLAG, { name: 'no-stdin', kind: 'boolean', help: 'Do not attach STDIN' }],
  async run({ client }, args) {
    const container = new ContainerApi(client, args.positionals[0] ?? '')
    const { Config: config } = await container.inspect()
    const hasInput = config.OpenStdin && !args.flag('no-stdin')
    if (config.Tty && hasInput) assertTerminal()
    const connection = await container.attach({
      hasInput,
      hasOutput: true,
      hasErrors: true,
      detachKeys: args.text('detach-keys'),
    })
    using cleanup = new DisposableStack()
    if (!config.Tty) cleanup.use(forwardSignals(container))
    await attachSession(connection, {
      hasInput,
      hasTerminal: config.Tty,
      resize: (rows, columns) => container.resize(rows, columns),
    })
    const { State: state } = await container.inspect()
    return state.Running ? 0 : state.ExitCode
  },
}
