/** What `skein deploy` and `skein stack deploy` share: their flags, and the deployment itself. */
import { withBuiltImageNames } from '../../compose/builds.ts'
import type { LoadedStack } from '../../compose/load.ts'
import type { Arguments } from '../parser/arguments.ts'
import { usageError } from '../parser/command.ts'
import type { CommandContext, Flag } from '../parser/command.ts'
import { registryAuthHeader } from '../client/docker-credentials.ts'
import { parseBuilder } from '../flags/builder-flag.ts'
import { DEPLOY_TIMEOUT_FLAG, deploymentSettings } from '../progress-timeout.ts'
import type { DeployContext } from '../../stack/deploy-context.ts'
import { Deployment, type DeployOptions } from '../../stack/deployment.ts'
import { checkStackName } from '../../stack/objects.ts'
import { followDeployment } from './progress.ts'
import { checkUnbuiltImages, withoutAbsentBuilds } from './unbuilt-images.ts'
import { featureHooks } from '../commands.ts'
import type { ServiceNames } from '../../base/repeated-notices.ts'
import { at } from '../../base/assert.ts'
import { printChanges } from './preview.ts'
import { takePrecautions } from './precautions.ts'
import type { StackPlan } from '../../stack/plan.ts'
import { withHostChoice } from '../output/printed-commands.ts'
import { GroupedWarnings } from './grouped-warnings.ts'
import { objectName } from '../../compose/stack-names.ts'
import { assertObjectCount } from '../../stack/limits.ts'

export const FILE_FLAG: Flag = {
  name: 'compose-file',
  short: 'c',
  kind: 'list',
  value: 'file',
  help: 'Path to a Compose file, or "-" to read from stdin; later files override earlier ones',
}

/** When to resolve an image tag to a digest. */
const RESOLVE_CHOICES = ['always', 'changed', 'never'] as const

export const DEPLOY_FLAGS: readonly Flag[] = [
  FILE_FLAG,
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
]

export function composeFiles(args: Arguments): string[] {
  return args.list('compose-file').flatMap((text) => text.split(','))
}

/** Builds the images if `--build` is set, deploys and waits. Resolves to the exit code. */
export async function deployStack(
  context: CommandContext,
  args: Arguments,
  loaded: LoadedStack,
  options: DeployOptions,
): Promise<number> {
  const isCompose = loaded.stack.dialect === 'compose'
  const write = (text: string): void => context.console.writeError(`${text}\n`)
  using warnings = isCompose
    ? new GroupedWarnings(write, serviceNames(loaded, options.name))
    : undefined
  const reporting = withReporting(context, warnings)
  if (isCompose) for (const notice of loaded.notices) reporting.warn(notice)
  assertObjectCount(loaded)
  const named = { ...loaded, stack: withBuiltImageNames(loaded.stack, options.name) }
  if (isCompose && args.flag('build'))
    named.stack = await withoutAbsentBuilds(reporting, loaded, named.stack, options)
  const hasBuilds = Object.values(named.stack.services).some(({ build }) => build !== undefined)
  const mustBuild = args.flag('build') && (hasBuilds || !isCompose)
  const prepareBuilds = mustBuild ? at(featureHooks('prepareBuilds'), 0) : undefined
  const builder = parseBuilder(args) ?? (isCompose ? 'auto' : undefined)
  const builds = await prepareBuilds?.(context, named, { quiet: args.flag('quiet'), builder })
  if (!args.flag('build')) await checkUnbuiltImages(context, loaded, named.stack)
  const prepareSigning = args.flag('sign') ? at(featureHooks('prepareSigning'), 0) : undefined
  const sign = await prepareSigning?.(context, args, { stack: named.stack, builds })
  const beforeChanges = async (plan: StackPlan): Promise<void> => {
    if (isCompose && !args.flag('quiet') && !options.isDryRun)
      await printChanges(reporting, named, { ...options, builds })
    warnings?.flush()
    await takePrecautions(context, plan, options)
  }
  const submission = await new Deployment(reporting, named, {
    ...options,
    builds,
    sign,
    beforeChanges,
  }).start()
  const { name: stack, settings } = options
  return await followDeployment(reporting, submission, {
    stack,
    settings,
    quiet: args.flag('quiet'),
  })
}

function serviceNames({ stack, disabledServices }: LoadedStack, name: string): ServiceNames {
  const entries = [...Object.keys(stack.services), ...disabledServices].flatMap((key) =>
    [key, objectName({ stack, name }, 'services', key)].map((text) => [text, key] as const),
  )
  return new Map(entries)
}

/** A preview and the deployment find the same warnings, which are printed once. */
export function withReporting(
  context: CommandContext,
  warnings?: GroupedWarnings,
): CommandContext & DeployContext {
  const printed = new Set<string>()
  // All phases share one signal, so that a Ctrl-C between two of them is not lost.
  let signal: AbortSignal | undefined
  return {
    ...context,
    interruption: () => (signal ??= context.interruption()),
    print(line) {
      warnings?.flush()
      // Indented lines are parts of a plan, which quotes the user's file.
      const text = line.replaceAll(/^\S.*/gm, (prose) => withHostChoice(prose, context.hostChoice))
      context.console.write(`${text}\n`)
    },
    warn(text) {
      if (warnings !== undefined) return warnings.add(text)
      if (!printed.has(text)) context.console.writeError(`${text}\n`)
      printed.add(text)
    },
  }
}

/** @throws CommandError */
export function parseDeployOptions(
  { environment }: CommandContext,
  args: Arguments,
  name: string,
): DeployOptions {
  const text = args.text('resolve-image') ?? 'always'
  const resolveImage = RESOLVE_CHOICES.find((choice) => choice === text)
  if (resolveImage === undefined) {
    const message = `must be one of ${RESOLVE_CHOICES.join(', ')}`
    throw usageError(`invalid argument "${text}" for "--resolve-image" flag: ${message}`)
  }
  return {
    name: checkStackName(name),
    prune: args.flag('prune'),
    resolveImage,
    registryAuth: args.flag('with-registry-auth')
      ? (image) => registryAuthHeader(image, environment)
      : undefined,
    settings: deploymentSettings(args),
    isDryRun: args.flag('dry-run'),
  }
}
