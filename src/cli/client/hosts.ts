/**
 * Which daemon a command speaks to: what the command line says, else the environment, else the
 * context in use, else this machine's own.
 */
import { CommandError, EXIT_WRONG_FLAG } from '../parser/command.ts'
import { contextHost, readContexts } from './contexts.ts'

type Environment = Readonly<Record<string, string | undefined>>

/** What stands before the command. */
interface HostChoice {
  readonly host?: string | undefined
  readonly context?: string | undefined
}

/** The daemon's address, `unix:///path` or `ssh://…`. @throws CommandError */
export function chosenHost({ host, context }: HostChoice, environment: Environment): string {
  if (host !== undefined && context !== undefined) {
    throw new CommandError('--host and --context cannot be used together', {
      exitCode: EXIT_WRONG_FLAG,
    })
  }
  const { SKEIN_HOST: skein = '', DOCKER_HOST: docker = '', SKEIN_CONTEXT = '' } = environment
  if (host !== undefined) return hostOf(host)
  if (context !== undefined) return hostOf(contextHost(environment, context))
  if (skein !== '' || docker !== '') return hostOf(skein || docker)
  const name = SKEIN_CONTEXT || readContexts(environment).current
  return hostOf(contextHost(environment, name))
}

/** An address in its long form. @throws CommandError for one that no daemon has */
export function hostOf(text: string): string {
  if (text.startsWith('/')) return `unix://${text}`
  if (text.startsWith('unix:///')) return text
  const wrong = `unable to parse host "${text}"`
  if (text.startsWith('ssh://')) {
    // A host that begins with a dash would be an option of ssh.
    if (/^ssh:\/\/(?:[^\s@/-][^\s@/]*@)?[^\s@/-][^\s/]*(?:\/\S*)?$/.test(text)) return text
    throw new CommandError(`${wrong}: must have the form ssh://[USER@]HOST[:PORT][/SOCKET]`)
  }
  if (/^(?:tcp|https?|[\w.-]+:\d+$)/.test(text)) {
    throw new CommandError(
      `${wrong}: a node offers its API on no TCP port, where whoever reaches it could use it. ` +
        'Name the machine as ssh://[USER@]HOST instead',
    )
  }
  throw new CommandError(`${wrong}: only unix:///path and ssh://[USER@]HOST are supported`)
}
