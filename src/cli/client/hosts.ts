/**
 * Selects the daemon to connect to. In order of precedence: the command line, the environment, the
 * current context and the local daemon.
 */
import { CommandError, EXIT_INVALID_FLAG, type HostChoice } from '../parser/command.ts'
import { DEFAULT_CONTEXT, contextHost, readContexts } from './contexts.ts'

type Environment = Readonly<Record<string, string | undefined>>

/**
 * Returns the daemon's address: `unix:///path` or `ssh://…`.
 * @throws CommandError
 */
export function resolveHost(choice: HostChoice, environment: Environment): string {
  const address = selectedAddress(choice, environment)
  return parseHost(address ?? contextHost(environment, selectedContext(choice, environment)))
}

/**
 * Returns the name of the context in effect. As in Docker, an address selects the default context.
 * @throws CommandError
 */
export function selectedContext(choice: HostChoice, environment: Environment): string {
  if (selectedAddress(choice, environment) !== undefined) return DEFAULT_CONTEXT
  return choice.context ?? (environment['SKEIN_CONTEXT'] || readContexts(environment).current)
}

/** Returns the address that was given directly, unless a context takes precedence. */
export function selectedAddress(
  { host, context }: HostChoice,
  environment: Environment,
): string | undefined {
  if (host !== undefined && context !== undefined) {
    throw new CommandError('--host and --context cannot be used together', {
      exitCode: EXIT_INVALID_FLAG,
    })
  }
  if (context !== undefined) return undefined
  return host ?? (environment['SKEIN_HOST'] || environment['DOCKER_HOST'] || undefined)
}

/** Whether a daemon is reached over the network, with SSH or with a deploy key. */
export function isRemoteHost(host: string): boolean {
  return /^(?:ssh|skein):\/\//.test(host)
}

/** Returns the name of the flag that selects a daemon, if one was given. */
export function hostFlag({ host, context }: HostChoice = {}): string | undefined {
  if (host !== undefined) return '--host'
  return context === undefined ? undefined : '--context'
}

/**
 * Checks that no flag selects a daemon other than the one that `daemon --purge` would delete.
 * @throws CommandError
 */
export function assertPurgeTarget(
  choice: HostChoice,
  environment: Environment,
  target: { readonly dataDirectory: string; readonly socketPath: string },
): void {
  if (hostFlag(choice) === undefined) return
  const host = resolveHost(choice, environment)
  if (host === `unix://${target.socketPath}`) return
  throw new CommandError(
    `--purge would delete ${target.dataDirectory} on this machine, not the data of ${host}. ` +
      "Run it on that daemon's machine, and select the daemon with --data-dir.",
  )
}

/**
 * Normalises a daemon address to its URL form.
 * @throws CommandError if the address is invalid or its scheme is not supported
 */
export function parseHost(text: string): string {
  if (text.startsWith('/')) return `unix://${text}`
  if (text.startsWith('unix:///')) return text
  if (text.includes('SKEINKEY-')) {
    throw new CommandError('a deploy key is not an address; put it in the variable SKEIN_KEY')
  }
  const prefix = `unable to parse host "${text}"`
  if (text.startsWith('ssh://')) {
    // ssh would treat a host that starts with a dash as an option.
    const isSafe = /^ssh:\/\/(?:[^\s@/-][^\s@/]*@)?[^\s@/-][^\s/]*(?:\/\S*)?$/.test(text)
    if (isSafe && URL.canParse(text)) return text
    throw new CommandError(`${prefix}: must have the form ssh://[USER@]HOST[:PORT][/SOCKET]`)
  }
  if (text.startsWith('skein://')) {
    throw new CommandError(`${prefix}: it can be used only with a deploy key in SKEIN_KEY`)
  }
  if (/^(?:tcp|https?|[\w.-]+:\d+$)/.test(text)) {
    throw new CommandError(
      `${prefix}: Skein does not serve its API over TCP, because anyone who could reach the port could use it. ` +
        'Use ssh://[USER@]HOST instead',
    )
  }
  throw new CommandError(`${prefix}: only unix:///path and ssh://[USER@]HOST are supported`)
}
