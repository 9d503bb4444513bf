/** `skein stack config`, `deploy`, `ls`, `ps`, `rm` and `services` */
import { withBuiltImageNames } from '../../compose/builds.ts'
import { loadStack, type LoadedStack } from '../../compose/load.ts'
import { localFiles } from '../../compose/local-files.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import { formatStack } from '../../compose/stack-text.ts'
import type { Arguments } from '../parser/arguments.ts'
import {
  CommandError,
  FILTER_FLAG,
  FORMAT_FLAG,
  NO_TRUNC_FLAG,
  QUIET_FLAG,
  usageError,
} from '../parser/command.ts'
import type { Command, CommandContext, Flag } from '../parser/command.ts'
import { registryAuthHeader } from '../client/docker-credentials.ts'
import { parseFilters } from '../flags/filters.ts'
import { byName } from '../output/human.ts'
import { DEPLOY_TIMEOUT_FLAG, progressTimeoutMs } from '../progress-timeout.ts'
import type { DeployContext } from '../../stack/deploy-context.ts'
import { Deployment, type DeployOptions } from '../../stack/deployment.ts'
import { checkStackName, stackFilters } from '../../stack/objects.ts'
import { waitForServices } from '../stack/progress.ts'
import { removeStack } from '../stack/removal.ts'
import { checkUnbuiltImages } from '../stack/unbuilt-images.ts'
import { SwarmApi, filterQuery } from '../../client/swarm-api.ts'
import { printRows } from '../output/table.ts'
import { printServices } from './service/service-list.ts'
import { TASK_FLAGS, printTasks } from './service/tasks.ts'
import { withDryRun } from '../dry-run/command.ts'
import { featureHooks } from '../commands.ts'
import { at } from '../../base/assert.ts'

const FILE_FLAG: Flag = {
  name: 'compose-file',
  short: 'c',
  kind: 'list',
  value: 'file',
  help: 'Path to a Compose file, or "-" to read from stdin; later files override earlier ones',
}

/** When to resolve an image tag to a digest. */
const RESOLVE_CHOICES = ['always', 'changed', 'never'] as const

export const config: Command = {
  usage: '[OPTIONS]',
  short: 'Output the final stack file, after merging and interpolation',
  needsNoDaemon: true,
  minimum: 0,
  maximum: 0,
  flags: [
    FILE_FLAG,
    {
      name: 'skip-interpolation',
      kind: 'boolean',
      help: 'Skip interpolation and output only the merged file',
    },
  ],
  async run(context, args) {
    const { stack } = loadStackFiles(context, args)
    context.console.write(formatStack(stack))
    return Promise.resolve(0)
  },
}

export const deploy: Command = withDryRun({
  usage: '[OPTIONS] STACK',
  short: 'Deploy a new stack or update an existing stack',
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'build',
      kind: 'boolean',
      help: 'Build the images of the services that have a "build" section before deploying',
    },
    FILE_FLAG,
    {
      name: 'detach',
      short: 'd',
      kind: 'boolean',
      help: 'Exit immediately instead of waiting for dependencies and for the services to converge',
    },
    { name: 'prune', kind: 'boolean', help: 'Prune services that are no longer referenced' },
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress progress output' },
    DEPLOY_TIMEOUT_FLAG,
    {
      name: 'resolve-image',
      kind: 'string',
      help: 'When to resolve tags to digests ("always", "changed", "never") (default "always")',
    },
    {
      name: 'with-registry-auth',
      kind: 'boolean',
      help: "Send registry credentials (from skein login) to the swarm's nodes",
    },
  ],
  async run(context, args) {
    const options = parseDeployOptions(context, args)
    const loaded = loadStackFiles(context, args)
    const named = { ...loaded, stack: withBuiltImageNames(loaded.stack, options.name) }
    const prepareBuilds = args.flag('build') ? at(featureHooks('prepareBuilds'), 0) : undefined
    const builds = await prepareBuilds?.(context, named, { quiet: args.flag('quiet') })
    if (builds === undefined) await checkUnbuiltImages(context, loaded, named.stack)
    const ids = await new Deployment(deployContext(context), named, { ...options, builds }).run()
    if (options.detach || ids.length === 0) return 0
    return waitForServices(context, options.name, ids, {
      quiet: args.flag('quiet'),
      timeoutMs: options.timeoutMs,
    })
  },
})

function deployContext(context: CommandContext): DeployContext {
  return {
    ...context,
    print: (line) => context.console.write(`${line}\n`),
    warn: (text) => context.console.writeError(`${text}\n`),
  }
}

/** @throws CommandError */
function parseDeployOptions({ environment }: CommandContext, args: Arguments): DeployOptions {
  const text = args.text('resolve-image') ?? 'always'
  const resolveImage = RESOLVE_CHOICES.find((choice) => choice === text)
  if (resolveImage === undefined) {
    const message = `must be one of ${RESOLVE_CHOICES.join(', ')}`
    throw usageError(`invalid argument "${text}" for "--resolve-image" flag: ${message}`)
  }
  return {
    name: checkStackName(args.positionals[0] ?? ''),
    prune: args.flag('prune'),
    resolveImage,
    registryAuth: args.flag('with-registry-auth')
      ? (image) => registryAuthHeader(image, environment)
      : undefined,
    detach: args.flag('detach'),
    timeoutMs: progressTimeoutMs(args),
    isDryRun: args.flag('dry-run'),
  }
}

/**
 * Loads the stack files and prints a notice for each ignored setting.
 * @throws CommandError, INVALID_ARGUMENT
 */
function loadStackFiles({ console, environment }: CommandContext, args: Arguments): LoadedStack {
  const files = args.list('compose-file').flatMap((text) => text.split(','))
  if (files.length === 0) throw new CommandError('Specify a Compose file (with --compose-file)')
  const skipInterpolation = args.flag('skip-interpolation')
  const loaded = loadStack(files, { access: localFiles, environment, skipInterpolation })
  for (const notice of loaded.notices) console.writeError(`${notice}\n`)
  return loaded
}

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List stacks',
  minimum: 0,
  maximum: 0,
  flags: [FORMAT_FLAG],
  async run(context, args) {
    const query = filterQuery({ label: [STACK_LABEL] })
    const services = await new SwarmApi(context.client).services(query)
    const stacks = Map.groupBy(services, ({ Spec }) => Spec.Labels?.[STACK_LABEL] ?? '')
    const rows = [...stacks]
      .toSorted(([a], [b]) => byName(a, b))
      .map(([Name, stackServices]) => ({ Name, Services: String(stackServices.length) }))
    const columns = [
      ['NAME', 'Name'],
      ['SERVICES', 'Services'],
    ] as const
    await printRows(context, rows, { args, identifier: 'Name', columns })
    return 0
  },
}

export const tasks: Command = {
  usage: '[OPTIONS] STACK',
  short: 'List the tasks in the stack',
  minimum: 1,
  maximum: 1,
  flags: TASK_FLAGS,
  async run(context, args) {
    const [stack = ''] = args.positionals
    const filters = stackFilters(stack, parseFilters(args))
    const services = await new SwarmApi(context.client).services()
    const count = await printTasks(context, args, { filters, services, fullIds: false })
    if (count === 0) throw new CommandError(`nothing found in stack: ${stack}`)
    return 0
  },
}

export const services: Command = {
  usage: '[OPTIONS] STACK',
  short: 'List the services in the stack',
  minimum: 1,
  maximum: 1,
  flags: [FILTER_FLAG, FORMAT_FLAG, NO_TRUNC_FLAG, QUIET_FLAG],
  async run(context, args) {
    const [stack = ''] = args.positionals
    const count = await printServices(context, args, stackFilters(stack, parseFilters(args)))
    if (count === 0) context.console.writeError(`Nothing found in stack: ${stack}\n`)
    return 0
  },
}

export const remove: Command = {
  usage: '[OPTIONS] STACK [STACK...]',
  short: 'Remove one or more stacks',
  minimum: 1,
  flags: [
    {
      name: 'detach',
      short: 'd',
      kind: 'boolean',
      help: "Do not wait for the stack's tasks to stop",
    },
  ],
  async run(context, args) {
    const failed: string[] = []
    for (const stack of args.positionals) {
      const isRemoved = await removeStack(context, stack, { detach: args.flag('detach') })
      if (!isRemoved) failed.push(stack)
    }
    if (failed.length === 0) return 0
    throw new CommandError(`Failed to remove some resources from stack: ${failed.join(', ')}`)
  },
}
