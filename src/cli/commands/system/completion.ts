/** `skein completion`, and the hidden `skein __complete` that the generated scripts call. */
import { CommandError, type Command, type HostChoice } from '../../parser/command.ts'
import { SHELLS, findCompletions, completionScript } from '../../parser/completion.ts'
import { ApiClient } from '../../../client/connection.ts'
import { DEFAULT_CONTEXT, readContexts } from '../../client/contexts.ts'
import { resolveHost } from '../../client/hosts.ts'
import { openKeyClient } from '../../connect.ts'

export const completion: Command = {
  usage: `(${SHELLS.join('|')})`,
  short: 'Generate a shell completion script. To enable it: source <(skein completion bash)',
  needsNoDaemon: true,
  minimum: 1,
  maximum: 1,
  flags: [],
  run({ console }, args) {
    const shell = SHELLS.find((name) => name === args.positionals[0])
    if (shell === undefined)
      throw new CommandError(`unsupported shell: must be one of ${SHELLS.join(', ')}`)
    console.write(completionScript(shell))
    return Promise.resolve(0)
  },
}

/** Prints the candidates for the last word, one per line. */
export const complete: Command = {
  usage: '-- WORD...',
  short: 'Complete a command line',
  needsNoDaemon: true,
  readsHostChoice: true,
  minimum: 0,
  flags: [],
  async run(context, { positionals }) {
    const { console, environment, hostChoice = {} } = context
    const { choice = hostChoice, words } = splitHostFlag(positionals)
    const contexts = [DEFAULT_CONTEXT, ...Object.keys(readContexts(environment).contexts)]
    await using keyClient = await openKeyClient({ ...context, hostChoice: choice }, 'completion')
    const client = keyClient ?? new ApiClient(resolveHost(choice, environment), 'completion')
    for (const word of await findCompletions({ words, client, contexts }))
      console.write(`${word}\n`)
    return 0
  },
}

/**
 * Splits a leading `--host` or `--context` flag, long or short, from the rest of the command line.
 */
function splitHostFlag(commandLine: readonly string[]): {
  readonly choice?: HostChoice
  readonly words: readonly string[]
} {
  const [flag = '', value = ''] = commandLine
  if (commandLine.length > 2 && ['-H', '--host'].includes(flag)) {
    return { choice: { host: value }, words: commandLine.slice(2) }
  }
  if (commandLine.length > 2 && ['-c', '--context'].includes(flag)) {
    return { choice: { context: value }, words: commandLine.slice(2) }
  }
  return { words: commandLine }
}
