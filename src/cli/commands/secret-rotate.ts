/** `skein secret rotate` and `skein config rotate` */
import { isJob } from '../../api/problems/task-history.ts'
import type { RotationJson } from '../../api/secrets/rotation.ts'
import { printableLine } from '../../base/printable.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../parser/command.ts'
import { TIMEOUT_FLAG, progressTimeoutMs } from '../progress-timeout.ts'
import { ConvergenceWait } from '../progress.ts'
import { stackLines } from '../stack/progress.ts'
import { readContent } from './secret.ts'
import { printWarnings } from './print-warnings.ts'

type Kind = 'secret' | 'config'

export function rotateCommand(kind: Kind): Command {
  return {
    usage: `[OPTIONS] ${kind.toUpperCase()} file|-`,
    short: `Replace the content of a ${kind} and update the services that use it`,
    minimum: 1,
    maximum: 2,
    flags: [
      {
        name: 'detach',
        short: 'd',
        kind: 'boolean',
        help: 'Exit immediately instead of waiting for the services to converge',
      },
      { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress progress output' },
      TIMEOUT_FLAG,
      { name: 'to-version', kind: 'uint', help: 'Return to an earlier version instead of a file' },
    ],
    run: (context, args) => rotate(context, args, kind),
  }
}

async function rotate(context: CommandContext, args: Arguments, kind: Kind): Promise<number> {
  const [reference = '', path] = args.positionals
  const version = args.number('to-version', 'uint')
  if ((path === undefined) === (version === undefined)) {
    throw new CommandError(
      `specify either a file with the new ${kind} (- for STDIN) or --to-version`,
    )
  }
  const api = new SwarmApi(context.client)
  // Look the name up first, so that a mistake is reported before the user types a secret.
  const { Name: name } = (await api.secretOrConfig(`${kind}s`, reference)).Spec
  const body =
    path === undefined
      ? { Version: Number(version) }
      : { Data: (await readContent(path)).toString('base64') }
  const rotation = await api.rotateSecretOrConfig(`${kind}s`, name, body)
  printWarnings(context, rotation)
  const { lines, ids } = await servicesToAwait(api, rotation)
  const { Version, Previous } = rotation
  const summary =
    Previous === undefined
      ? `The ${kind} ${name} already has this content (version ${Version})`
      : `Rotated ${kind} ${name} to version ${Version}; the old one is kept as ${Previous.Name}`
  const quiet = args.flag('quiet')
  if (!quiet) context.console.write(`${[summary, ...lines].map(printableLine).join('\n')}\n`)
  if (args.flag('detach') || ids.length === 0) return 0
  const options = { ids, quiet, timeoutMs: progressTimeoutMs(args), lines: stackLines }
  const exitCode = await new ConvergenceWait(context, options).run()
  if (exitCode !== 0 && Previous !== undefined) {
    const command = `skein ${kind} rotate --to-version ${Previous.Version} ${name}`
    context.console.writeError(`To return every service to the previous content: ${command}\n`)
  }
  return exitCode
}

/** Includes the services that an interrupted run of the command has already updated. */
async function servicesToAwait(
  api: SwarmApi,
  { Services: users }: RotationJson,
): Promise<{ readonly lines: readonly string[]; readonly ids: readonly string[] }> {
  if (users.length === 0) return { lines: ['No service uses it'], ids: [] }
  const services = await api.services()
  const [lines, ids]: [string[], string[]] = [[], []]
  for (const { ID, Updated } of users) {
    const service = services.find((other) => other.ID === ID)
    if (service === undefined) continue
    const { Name: name } = service.Spec
    if (Updated)
      lines.push(
        isJob(service) ? `Job ${name} gets it at its next run` : `Updating service ${name}`,
      )
    // A rollback that restored this very version is not a failure of this command.
    const isRestored = !Updated && service.UpdateStatus?.State.startsWith('rollback') === true
    if (!isJob(service) && !isRestored) ids.push(ID)
  }
  return { lines, ids }
}
