/** `skein secret rotate` and `skein config rotate` */
import { isJob } from '../../api/problems/task-history.ts'
import type { JointRotationJson } from '../../api/secrets/rotation.ts'
import { at } from '../../base/assert.ts'
import { printableLine } from '../../base/printable.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../parser/command.ts'
import { TIMEOUT_FLAG, DETACH_SERVICES_FLAG, progressTimeoutMs } from '../progress-timeout.ts'
import { ConvergenceWait } from '../progress.ts'
import { stackLines } from '../stack/progress.ts'
import { readContent } from './secret.ts'
import { printWarnings } from './print-warnings.ts'

type Kind = 'secret' | 'config'

const OTHER_KIND = { secret: 'config', config: 'secret' } as const

/** A secret or config, with the file that has its new content or the version to return to. */
type Target = { readonly kind: Kind; readonly name: string } & (
  | { readonly path: string }
  | { readonly version: number }
)

export function rotateCommand(kind: Kind): Command {
  const other = OTHER_KIND[kind]
  return {
    usage: `[OPTIONS] ${kind.toUpperCase()} file|- [${kind.toUpperCase()} file...]`,
    short: `Replace the content of a ${kind} and update the services that use it`,
    examples: [
      {
        help: `Replace the content of a ${kind}`,
        line: `skein ${kind} rotate site-${kind} ./new.txt`,
      },
      {
        help: 'Return to its first version',
        line: `skein ${kind} rotate --to-version 1 site-${kind}`,
      },
    ],
    minimum: 1,
    flags: [
      {
        name: other,
        kind: 'list',
        help: `Rotate a ${other} in the same update (NAME=FILE, or NAME with --to-version)`,
      },
      DETACH_SERVICES_FLAG,
      { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress progress output' },
      TIMEOUT_FLAG,
      {
        name: 'to-version',
        kind: 'uint',
        help: 'Return to an earlier version instead of a file; repeat it for each name',
      },
    ],
    run: (context, args) => rotate(context, args, kind),
  }
}

async function rotate(context: CommandContext, args: Arguments, kind: Kind): Promise<number> {
  const api = new SwarmApi(context.client)
  // Look the names up first, so that a mistake is reported before the user types a secret.
  const targets: Target[] = []
  for (const target of parseTargets(args, kind)) {
    const { Spec } = await api.secretOrConfig(`${target.kind}s`, target.name)
    targets.push({ ...target, name: Spec.Name })
  }
  const rotation = await send(api, targets)
  printWarnings(context, rotation)
  const { lines, ids } = await servicesToAwait(api, rotation)
  const results = targets.map((target, index) => ({ ...target, ...at(rotation.Versions, index) }))
  const quiet = args.flag('quiet')
  if (!quiet)
    context.console.write(
      `${[...results.map(summaryOf), ...lines].map(printableLine).join('\n')}\n`,
    )
  if (args.flag('detach') || ids.length === 0) return 0
  const options = { ids, quiet, timeoutMs: progressTimeoutMs(args), lines: stackLines }
  const exitCode = await new ConvergenceWait(context, options).run()
  const command = undoCommand(results)
  if (exitCode !== 0 && command !== undefined) {
    context.console.writeError(`To return every service to the previous content: ${command}\n`)
  }
  return exitCode
}

/** Returns the secrets before the configs, which is the order of the daemon's response. */
function parseTargets(args: Arguments, kind: Kind): Target[] {
  const targets = args.has('to-version') ? versionTargets(args, kind) : fileTargets(args, kind)
  if (targets.filter((target) => 'path' in target && target.path === '-').length > 1)
    throw new CommandError('only one file can be read from STDIN')
  return ['secret', 'config'].flatMap((each) => targets.filter((target) => target.kind === each))
}

function versionTargets(args: Arguments, kind: Kind): Target[] {
  const other = OTHER_KIND[kind]
  const named = [
    ...args.positionals.map((name) => ({ kind, name })),
    ...args.list(other).map((name) => ({ kind: other, name })),
  ]
  const versions = args.list('to-version').map(Number)
  if (versions.length !== named.length) throw missingSourceError(kind)
  return named.map((target, index) => ({ ...target, version: at(versions, index) }))
}

function fileTargets(args: Arguments, kind: Kind): Target[] {
  const { positionals } = args
  if (positionals.length % 2 !== 0) throw missingSourceError(kind)
  const own = positionals.flatMap((name, index) =>
    index % 2 === 0 ? [{ kind, name, path: at(positionals, index + 1) }] : [],
  )
  const other = OTHER_KIND[kind]
  const others = args.list(other).map((value) => {
    const [, name, path] = /^([^=]+)=(.+)$/s.exec(value) ?? []
    if (name !== undefined && path !== undefined) return { kind: other, name, path }
    throw new CommandError(`--${other} must have the form NAME=FILE`)
  })
  return [...own, ...others]
}

function missingSourceError(kind: Kind): CommandError {
  return new CommandError(
    `specify either a file with the new ${kind} (- for STDIN) or --to-version, once for each name`,
  )
}

/** A single target uses the route that older daemons have too. */
async function send(api: SwarmApi, targets: readonly Target[]): Promise<JointRotationJson> {
  if (targets.length === 1) {
    const only = at(targets, 0)
    const rotation = await api.rotateSecretOrConfig(`${only.kind}s`, only.name, await bodyOf(only))
    return { ...rotation, Versions: [rotation] }
  }
  const entriesOf = (kind: Kind) =>
    Promise.all(
      targets
        .filter((target) => target.kind === kind)
        .map(async (target) => ({ Name: target.name, ...(await bodyOf(target)) })),
    )
  const body = { Secrets: await entriesOf('secret'), Configs: await entriesOf('config') }
  return await api.client.request('POST /skein/rotations', { body })
}

async function bodyOf(target: Target): Promise<{ Version: number } | { Data: string }> {
  if ('version' in target) return { Version: target.version }
  return { Data: (await readContent(target.path)).toString('base64') }
}

type Result = Target & JointRotationJson['Versions'][number]

function summaryOf({ kind, name, Version, Previous }: Result): string {
  return Previous === undefined
    ? `The ${kind} ${name} already has this content (version ${Version})`
    : `Rotated ${kind} ${name} to version ${Version}; the old one is kept as ${Previous.Name}`
}

function undoCommand(results: readonly Result[]): string | undefined {
  const first = results.find(({ Previous }) => Previous !== undefined)
  if (first === undefined) return undefined
  const parts = results.flatMap(({ kind, name, Previous }) => {
    const flag = kind === first.kind ? '' : `--${kind} `
    return Previous === undefined ? [] : [`--to-version ${Previous.Version} ${flag}${name}`]
  })
  return `skein ${first.kind} rotate ${parts.join(' ')}`
}

/** Includes the services that an interrupted run of the command has already updated. */
async function servicesToAwait(
  api: SwarmApi,
  { Services: users, Backups: backups }: JointRotationJson,
): Promise<{ readonly lines: readonly string[]; readonly ids: readonly string[] }> {
  if (users.length === 0 && !backups) return { lines: ['No service uses it'], ids: [] }
  const services = await api.services()
  const lines = [
    ...(backups?.Services ?? []).map((name) => `service ${name}`),
    ...(backups?.SwarmState === true ? ["the swarm's state"] : []),
  ].map((owner) => `The backups of ${owner} use it from now on`)
  const ids: string[] = []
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
