/**
 * Selects the daemon to connect to. In order of precedence: the command line, the environment, the
 * current context and the local daemon.
 */
import { CommandError, EXIT_INVALID_FLAG } from '../parser/command.ts'
import { contextHost, readContexts } from './contexts.ts'

type Environment = Readonly<Record<string, string | undefined>>

/** The global flags that select a daemon. */
interface HostChoice {
  readonly host?: string | undefined
  readonly context?: string | undefined
}

/**
 * Returns the daemon's address: `unix:///path` or `ssh://…`.
 * @throws CommandError
 */
export function resolveHost({ host, context }: HostChoice, environment: Environment): string {
  if (host !== undefined && context !== undefined) {
    throw new CommandError('--host and --context cannot be used together', {
      exitCode: EXIT_INVALID_FLAG,
    })
  }
  const {
    SKEIN_HOST: skeinHost = '',
    DOCKER_HOST: dockerHost = '',
    SKEIN_CONTEXT = '',
  } = environment
  if (host !== undefined) return parseHost(host)
  if (context !== undefined) return parseHost(contextHost(environment, context))
  if (skeinHost !== '' || dockerHost !== '') return parseHost(skeinHost || dockerHost)
  const name = SKEIN_CONTEXT || readContexts(environment).current
  return parseHost(contextHost(environment, name))
}

/**
 * Normalises a daemon address to its URL form.
 * @throws CommandError if the address is invalid or its scheme is not supported
 */
export function parseHost(text: string): string {
  if (text.startsWith('/')) return `unix://${text}`
  if (text.startsWith('unix:///')) return text
  const prefix = `unable to parse host "${text}"`
  if (text.startsWith('ssh://')) {
    // ssh would treat a host that starts with a dash as an option.
    if (/^ssh:\/\/(?:[^\s@/-][^\s@/]*@)?[^\s@/-][^\s/]*(?:\/\S*)?$/.test(text)) return text
    throw new CommandError(`${prefix}: must have the form ssh://[USER@]HOST[:PORT][/SOCKET]`)
  }
  if (/^(?:tcp|https?|[\w.-]+:\d+$)/.test(text)) {
    throw new CommandError(
      `${prefix}: Skein does not serve its API over TCP, because anyone who could reach the port could use it. ` +
        'Use ssh://[USER@]HOST instead',
    )
  }
  throw new CommandError(`${prefix}: only unix:///path and ssh://[USER@]HOST are supported`)
}
