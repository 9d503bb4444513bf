/** `skein deploy` */
import { shellWord } from '../../base/wording.ts'
import { localFiles } from '../../compose/local-files.ts'
import { loadProject } from '../../compose/project.ts'
import { builderFlag } from '../flags/builder-flag.ts'
import { withDryRun } from '../dry-run/command.ts'
import type { Arguments } from '../parser/arguments.ts'
import type { Command, CommandContext, Flag } from '../parser/command.ts'
import {
  DEPLOY_FLAGS,
  composeFiles,
  deployStack,
  parseDeployOptions,
} from '../stack/deploy-stack.ts'
import { DEPLOY_DETACH_FLAG } from '../progress-timeout.ts'
import { SIGNING_FLAGS } from '../signing/flags.ts'
import { groupErrors } from '../../base/repeated-notices.ts'
import { isSwarmError } from '../../base/errors.ts'

const FLAGS: readonly Flag[] = [
  {
    name: 'build',
    kind: 'boolean',
    help: 'Build the images of the services that have a "build" section (default true)',
  },
  builderFlag('auto'),
  {
    name: 'env-file',
    kind: 'list',
    value: 'file',
    help: 'Read variables from this file instead of .env',
  },
  { name: 'file', short: 'f', kind: 'list', value: 'file', help: 'Same as --compose-file' },
  {
    name: 'profile',
    kind: 'list',
    value: 'name',
    help: 'Also deploy the services of this profile',
  },
  {
    name: 'send',
    kind: 'list',
    value: 'path',
    help: "Send a writable folder's edits, or overwrite one file, and restart its services",
  },
  { name: 'sign', kind: 'boolean', help: 'Sign the images that are new, as skein trust sign does' },
  ...SIGNING_FLAGS.filter(({ name }) => name !== 'expires').map((flag) => ({
    ...flag,
    needs: ['sign'],
  })),
]

export const deploy: Command = withDryRun({
  usage: '[OPTIONS] [NAME]',
  short: 'Build and deploy a Compose project',
  examples: [
    { help: 'Build and deploy the Compose file in this directory', line: 'skein deploy' },
    { help: 'Show what would change', line: 'skein deploy --dry-run' },
    { help: 'Also send your edits to a writable folder', line: 'skein deploy --send config' },
    {
      help: 'Deploy two merged files as the stack "shop"',
      line: 'skein deploy -f compose.yaml -f production.yaml shop',
    },
  ],
  minimum: 0,
  maximum: 1,
  flags: [...DEPLOY_FLAGS, DEPLOY_DETACH_FLAG, ...FLAGS],
  async run(context, args) {
    try {
      return await deployProject(context, args)
    } catch (error) {
      if (isSwarmError(error, 'INVALID_ARGUMENT')) error.message = groupErrors(error.message)
      throw error
    }
  },
})

async function deployProject(context: CommandContext, args: Arguments): Promise<number> {
  const { name, files, loaded } = loadProject({
    access: localFiles,
    environment: context.environment,
    name: args.positionals[0],
    files: [...composeFiles(args), ...args.list('file')],
    envFiles: args.list('env-file'),
    profiles: args.list('profile'),
  })
  const parsed = parseDeployOptions(context, args, name)
  const edits = { paths: args.list('send'), command: repeatedCommand(args) }
  const options = { ...parsed, edits, needsImages: parsed.resolveImage !== 'never' }
  context.console.write(`Deploying ${name} from ${files.join(', ')}\n`)
  const withBuild = args.has('build') ? args : args.withFlag('build')
  // All phases share one signal, so that a Ctrl-C between two of them is not lost.
  let signal: AbortSignal | undefined
  const interruption = (): AbortSignal => (signal ??= context.interruption())
  const exitCode = await deployStack({ ...context, interruption }, withBuild, loaded, options)
  return signal?.aborted === true ? 1 : exitCode
}

/** Returns the command with the flags that decide what is deployed, and how. */
function repeatedCommand(args: Arguments): string {
  const flags = [...DEPLOY_FLAGS, ...FLAGS].flatMap(({ name, kind }) =>
    args.list(name).flatMap((value) => {
      if (name === 'send' || name === 'quiet') return []
      if (kind !== 'boolean') return `--${name} ${shellWord(value)}`
      return value === 'true' ? `--${name}` : `--${name}=false`
    }),
  )
  return ['skein', 'deploy', ...flags, ...args.positionals].join(' ')
}
