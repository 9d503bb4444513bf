/** `skein ui` */
import { once } from 'node:events'
import { systemClock } from '../../../base/clock.ts'
import { errorText, hasErrno } from '../../../base/errors.ts'
import { silentLogger, type Logger } from '../../../base/log.ts'
import { systemRandom } from '../../../base/random.ts'
import { ApiClient } from '../../../client/connection.ts'
import { Assets } from '../server/assets.ts'
import { KEY_LIFETIME_MS, type KeyReason } from '../server/one-time-keys.ts'
import type { Identity, SwarmList } from '../server/sessions.ts'
import { AllContexts, reusingAgent } from '../../../cli/client/all-contexts.ts'
import { DEFAULT_CONTEXT } from '../../../cli/client/contexts.ts'
import { selectedAddress, selectedContext } from '../../../cli/client/hosts.ts'
import { summarise } from '../../../cli/commands/system/all-contexts.ts'
import type { CliEnvironment } from '../../../cli/environment.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { PORT_MAX } from '../../../cli/flags/daemon-values.ts'
import { stopSignal } from '../../../cli/stop-signal.ts'
import {
  CommandError,
  invalidFlag,
  type Command,
  type Console,
} from '../../../cli/parser/command.ts'

export const ui: Command = {
  usage: '[OPTIONS]',
  short:
    'Serve the web dashboard on this machine, and print a link that signs you in. To serve it ' +
    'on the network, start the daemon with --ui-addr.',
  examples: [
    { help: 'Serve the dashboards of all your contexts', line: 'skein ui' },
    { help: 'Serve only that of the context "shop"', line: 'skein --context shop ui' },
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
  async runOnAllContexts(cli, args) {
    const { environment, hostChoice = {} } = cli
    const picked = selectedAddress(hostChoice, environment) ?? hostChoice.context
    if (picked !== undefined || environment['SKEIN_CONTEXT']) return undefined
    using all = new AllContexts(cli, { isLongLived: true })
    if (all.contexts.size < 2) return undefined
    const identity: Identity = {
      user: '',
      role: args.flag('read-only') ? 'read-only' : 'full',
      swarms: swarmList(all, args),
      client() {
        throw new CommandError('this request does not name a context; reload the page')
      },
    }
    const access = identity.role === 'full' ? '' : ' with read-only access'
    const subject = `${all.contexts.size} contexts${access}`
    return await serve(cli, { port: portOf(args), identity, subject })
  },
  async run(cli, args) {
    const { client } = cli
    const port = portOf(args)
    const agent = reusingAgent()
    const name = selectedContext(cli.hostChoice ?? {}, cli.environment)
    const identity: Identity = {
      ...(await callerOf(client, args)),
      context: name === DEFAULT_CONTEXT ? undefined : name,
      client: (command) => new ApiClient(client.host, command, client.endpoint, agent),
    }
    const subject = `${client.host} with ${identity.role} access`
    return await serve(cli, { port, identity, subject })
  },
}

function portOf(args: Arguments): number {
  const port = args.number('port', 'uint') ?? 0
  if (port > PORT_MAX) throw invalidFlag('port', String(port), `must be at most ${PORT_MAX}`)
  return port
}

/** A daemon that is too old for the dashboard does not have this route. */
async function callerOf(
  client: ApiClient,
  args: Arguments,
  signal?: AbortSignal,
): Promise<Pick<Identity, 'user' | 'role'>> {
  const { User, Role } = await client.request('GET /skein/ui/caller', { signal })
  return { user: User, role: args.flag('read-only') ? 'read-only' : Role }
}

/** The user may have a different name and role in each swarm. */
function swarmList(all: AllContexts, args: Arguments): SwarmList {
  const identities = new Map<string, Identity>()
  return {
    contexts: [...all.contexts.keys()],
    summarise: (context, signal) =>
      summarise(all, context, { confirms: false, isMasked: true, signal }),
    async open(context, signal) {
      const client = (command: string): ApiClient => all.client(context, command)
      const identity = identities.get(context) ?? {
        ...(await callerOf(client('ui'), args, signal)),
        context,
        client,
      }
      identities.set(context, identity)
      return identity
    },
  }
}

interface ServeOptions {
  readonly port: number
  readonly identity: Identity
  /** Completes "Serving the dashboard for". */
  readonly subject: string
}

async function serve(cli: CliEnvironment, options: ServeOptions): Promise<number> {
  const { port, identity, subject } = options
  const { console } = cli
  const onLink = (link: string, reason: KeyReason): void => {
    console.writeError(`${introduction(reason, subject)}\n`)
    console.write(`${link}\n`)
  }
  const { serveOnLoopback } = await import('../server/loopback.ts')
  const base = { clock: systemClock, random: systemRandom, log: errorLogger(console) }
  const stopped = stopSignal(cli.interruption())
  const server = await serveOnLoopback(
    { ...base, assets: Assets.load() },
    { port, identity, onLink },
  ).catch((error: unknown) => {
    throw explainListenError(error, port)
  })
  if (!stopped.aborted) await once(stopped, 'abort')
  await server[Symbol.asyncDispose]()
  return 0
}

function introduction(reason: KeyReason, subject: string): string {
  if (reason === 'used') return 'A browser has signed in. To sign in again, use this link:'
  if (reason === 'expired') return 'That link had expired. Use this one:'
  return (
    `Serving the dashboard for ${subject}. Press Ctrl-C to stop.\n` +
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
