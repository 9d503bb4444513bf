/** `skein ui` */
import { once } from 'node:events'
import { systemClock } from '../../../base/clock.ts'
import { errorText, hasErrno } from '../../../base/errors.ts'
import { silentLogger, type Logger } from '../../../base/log.ts'
import { systemRandom } from '../../../base/random.ts'
import { ApiClient } from '../../../client/connection.ts'
import { Assets } from '../server/assets.ts'
import { KEY_LIFETIME_MS, type KeyReason } from '../server/one-time-keys.ts'
import type { Identity } from '../server/sessions.ts'
import { PORT_MAX } from '../../../cli/flags/daemon-values.ts'
import { stopSignal } from '../../../cli/stop-signal.ts'
import {
  CommandError,
  invalidFlag,
  type Command,
  type Console,
} from '../../../cli/parser/command.ts'

/**
 * Idle connections are kept for longer than a view's refresh interval, because each new one starts
 * an `ssh` process. Only a few are kept, because sshd allows ten for each login by default.
 */
const AGENT_OPTIONS = { keepAlive: true, timeout: 50_000, maxFreeSockets: 3 }

export const ui: Command = {
  usage: '[OPTIONS]',
  short:
    'Serve the web dashboard on this machine, and print a link that signs you in. To serve it ' +
    'on the network, start the daemon with --ui-addr.',
  examples: [
    { help: "Serve the dashboard for the current context's swarm", line: 'skein ui' },
    {
      help: 'Serve it on a fixed port, without changes or shells',
      line: 'skein ui --port 8800 --read-only',
    },
  ],
  minimum: 0,
  maximum: 0,
  isLongLived: true,
  flags: [
    { name: 'port', short: 'p', kind: 'uint', help: 'Port on 127.0.0.1 (default: any free port)' },
    { name: 'read-only', kind: 'boolean', help: 'Do not allow changes or shells' },
  ],
  async run(context, args) {
    const { client, console } = context
    const port = args.number('port', 'uint') ?? 0
    if (port > PORT_MAX) throw invalidFlag('port', String(port), `must be at most ${PORT_MAX}`)
    // A daemon that is too old for the dashboard does not have this route.
    const caller = await client.request('GET /skein/ui/caller')
    const agent = new (process.getBuiltinModule('node:http').Agent)(AGENT_OPTIONS)
    const identity: Identity = {
      user: caller.User,
      role: args.flag('read-only') ? 'read-only' : caller.Role,
      client: (command) => new ApiClient(client.host, command, client.endpoint, agent),
    }
    const onLink = (link: string, reason: KeyReason): void => {
      console.writeError(`${introduction(reason, client.host, identity)}\n`)
      console.write(`${link}\n`)
    }
    const { serveOnLoopback } = await import('../server/loopback.ts')
    const base = { clock: systemClock, random: systemRandom, log: errorLogger(console) }
    const stopped = stopSignal(context.interruption())
    const server = await serveOnLoopback(
      { ...base, assets: Assets.load() },
      { port, identity, onLink },
    ).catch((error: unknown) => {
      throw explainListenError(error, port)
    })
    if (!stopped.aborted) await once(stopped, 'abort')
    await server[Symbol.asyncDispose]()
    return 0
  },
}

function introduction(reason: KeyReason, host: string, { role }: Identity): string {
  if (reason === 'used') return 'A browser has signed in. To sign in again, use this link:'
  if (reason === 'expired') return 'That link had expired. Use this one:'
  return (
    `Serving the dashboard for ${host} with ${role} access. Press Ctrl-C to stop.\n` +
    `Open this link within ${KEY_LIFETIME_MS / 60_000} minutes. It works once:`
  )
}

/** Prints only unexpected errors. The browser shows the others. */
function errorLogger(console: Console): Logger {
  return {
    ...silentLogger,
    error: (fields, message) =>
      console.writeError(`${message}: ${errorText(Object(fields).err)}\n`),
  }
}

function explainListenError(error: unknown, port: number): unknown {
  if (!hasErrno(error, 'EADDRINUSE', 'EACCES')) return error
  const reason = hasErrno(error, 'EACCES') ? 'only root can use it' : 'it is in use'
  return new CommandError(
    `cannot listen on port ${port}: ${reason}; choose another, or omit --port to use a free one`,
  )
}
