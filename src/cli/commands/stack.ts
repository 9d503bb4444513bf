/** `skein stack config`, `deploy`, `ls`, `ps`, `rm` and `services` */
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
} from '../parser/command.ts'
import type { Command, CommandContext } from '../parser/command.ts'
import { parseFilters } from '../flags/filters.ts'
import { byName } from '../output/human.ts'
import { stackFilters } from '../../stack/objects.ts'
import { removeStack } from '../../stack/removal.ts'
import { SwarmApi, filterQuery } from '../../client/swarm-api.ts'
import { printRows } from '../output/table.ts'
import { printServices } from './service/service-list.ts'
import { TASK_FLAGS, printTasks } from './service/tasks.ts'
import { builderFlag } from '../flags/builder-flag.ts'
import { DETACH_FLAG } from '../progress-timeout.ts'
import { withDryRun } from '../dry-run/command.ts'
import {
  DEPLOY_FLAGS,
  FILE_FLAG,
  composeFiles,
  deployStack,
  parseDeployOptions,
  withReporting,
} from '../stack/deploy-stack.ts'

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
  examples: [
    {
      help: 'Deploy a stack file as the stack "shop"',
      line: 'skein stack deploy -c stack.yaml shop',
    },
    {
      help: 'Also remove the services that are no longer in the file',
      line: 'skein stack deploy -c stack.yaml --prune shop',
    },
  ],
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'build',
      kind: 'boolean',
      help: 'Build the images of the services that have a "build" section before deploying',
    },
    { ...builderFlag('node'), needs: ['build'] },
    ...DEPLOY_FLAGS,
    {
      ...DETACH_FLAG,
      help: 'Exit immediately instead of waiting for dependencies and for the services to converge',
    },
  ],
  async run(context, args) {
    const options = parseDeployOptions(context, args, args.positionals[0] ?? '')
    // As in Docker, --detach makes every change immediately.
    const settings = { ...options.settings, ...(args.flag('detach') && { Waits: 'none' as const }) }
    return await deployStack(context, args, loadStackFiles(context, args), { ...options, settings })
  },
})

/**
 * Loads the stack files and prints a notice for each ignored setting.
 * @throws CommandError, INVALID_ARGUMENT
 */
function loadStackFiles({ console, environment }: CommandContext, args: Arguments): LoadedStack {
  const files = composeFiles(args)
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
      const isRemoved = await removeStack(withReporting(context), stack, {
        detach: args.flag('detach'),
      })
      if (!isRemoved) failed.push(stack)
    }
    if (failed.length === 0) return 0
    throw new CommandError(`Failed to remove some resources from stack: ${failed.join(', ')}`)
  },
}
