/**
 * `skein bundle apply`. After the plan, it imports the images, records the bundle with its trust
 * metadata, deploys the stack and rolls out the release. Every step can be repeated.
 */
import { indentedMessage, printableLine } from '../../../base/printable.ts'
import { importImages } from '../file/import-images.ts'
import { bundleName, openBundle, type Bundle } from '../manifest.ts'
import { errorWithFileNames } from '../template/bundle-paths.ts'
import { SwarmApi, filterQuery } from '../../../client/swarm-api.ts'
import type { DeployContext } from '../../../stack/deploy-context.ts'
import { Deployment } from '../../../stack/deployment.ts'
import { leftoverServices, leftoverWarning, stackFilters } from '../../../stack/objects.ts'
import { changeLines } from '../../../stack/prediction-text.ts'
import { DRY_RUN_FLAGS, EXIT_CHANGED, rejectFormat } from '../../../cli/dry-run/flags.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import type { Command, CommandContext, Flag } from '../../../cli/parser/command.ts'
import { DEPLOY_TIMEOUT_FLAG, progressTimeoutMs } from '../../../cli/progress-timeout.ts'
import { waitForServices } from '../../../cli/stack/progress.ts'
import { printObject } from '../../../cli/commands/inspect.ts'
import { planBundle, type BundlePlan } from './plan.ts'
import { withProgress } from './progress.ts'
import { SITE_FLAGS } from './site.ts'
import { featureHooks } from '../../../cli/commands.ts'
import { at } from '../../../base/assert.ts'
import { withReporting } from '../../../cli/stack/deploy-stack.ts'

type Context = CommandContext & DeployContext

const FLAGS: readonly Flag[] = [
  {
    name: 'allow-older',
    kind: 'boolean',
    help: 'Go back to a bundle that is older than the one applied here',
  },
  {
    name: 'detach',
    short: 'd',
    kind: 'boolean',
    help: 'Exit immediately instead of waiting for dependencies and for the services to converge',
  },
  { name: 'prune', kind: 'boolean', help: 'Prune services that are no longer in the stack' },
  { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress the plan and progress output' },
  {
    name: 'root',
    kind: 'string',
    value: 'path',
    help: 'Make a swarm without a trust repository trust this root.json',
  },
  { name: 'skip-release', kind: 'boolean', help: 'Do not roll out an included release of Skein' },
  DEPLOY_TIMEOUT_FLAG,
  ...SITE_FLAGS,
  ...DRY_RUN_FLAGS,
]

export const apply: Command = {
  usage: '[OPTIONS] BUNDLE',
  short: "Verify a bundle, and deploy its stack with this site's variables",
  minimum: 1,
  maximum: 1,
  isLongLived: true,
  flags: FLAGS,
  async run(command, args) {
    if (!args.flag('dry-run')) rejectFormat(args)
    const timeoutMs = progressTimeoutMs(args)
    const context = withReporting(command)
    try {
      const bundle = await openBundle(args.positionals[0] ?? '')
      const plan = await planBundle(context, args, bundle)
      for (const warning of plan.prediction.Warnings) context.warn(indentedMessage(warning))
      if (!args.flag('prune')) await warnAboutLeftovers(context, plan)
      if (args.flag('dry-run')) return await showDryRun(context, args, { bundle, plan })
      if (!args.flag('quiet')) context.print(planText(bundle, plan))
      return await carryOut(context, { bundle, plan, timeoutMs, quiet: args.flag('quiet') })
    } catch (error) {
      throw errorWithFileNames(error)
    }
  },
}

interface Application {
  readonly bundle: Bundle
  readonly plan: BundlePlan
}

async function carryOut(
  context: Context,
  { bundle, plan, ...waiting }: Application & Parameters<typeof waitForServices>[3],
): Promise<number> {
  const { client } = context
  const { content, base, name } = bundle.manifest
  const { options, release } = plan
  if (plan.images.length > 0) {
    const warnings = await withProgress(context, waiting, (onProgress) =>
      importImages(
        { client, file: bundle.file, content },
        { base: base && bundleName(base), onProgress },
      ),
    )
    for (const warning of warnings) context.warn(warning)
  }
  const mustDeploy = plan.prediction.Changed || isIncomplete(plan)
  await client.request('POST /skein/bundles', { body: { ...plan.offer, Incomplete: mustDeploy } })
  // Even an update that changes nothing would be written to the log.
  const ids = mustDeploy
    ? await new Deployment(context, plan.loaded, options).run()
    : plan.serviceIds
  const exitCode =
    options.detach || ids.length === 0 ? 0 : await waitForServices(context, name, ids, waiting)
  // This must not replace the record of a newer bundle that was applied during the wait.
  if (mustDeploy && exitCode === 0)
    await client.request('POST /skein/bundles', { body: { ...plan.offer, AllowOlder: false } })
  if (release === undefined) return exitCode
  if (exitCode === 0) return await at(featureHooks('rollOut'), 0)(context, release, options)
  context.warn(`Skein ${release.version} was not rolled out, because the stack has not converged.`)
  return exitCode
}

async function warnAboutLeftovers(
  context: Context,
  { loaded, options }: BundlePlan,
): Promise<void> {
  const query = filterQuery(stackFilters(options.name))
  const services = await new SwarmApi(context.client).services(query)
  const leftovers = leftoverServices(loaded, options.name, services)
  if (leftovers.length > 0) context.warn(leftoverWarning(leftovers))
}

async function showDryRun(
  context: Context,
  args: Arguments,
  { bundle, plan }: Application,
): Promise<number> {
  const { name: Name, version: Version } = bundle.manifest
  const Changed = isChanged(bundle, plan)
  const json = {
    ...plan.prediction,
    Changed,
    Bundle: { Name, Version, Digest: bundle.digest, Applied: plan.check.Applied },
    Images: plan.images,
    Release: plan.release?.version ?? null,
  }
  if (!(await printObject(context, args, json))) {
    context.print(planText(bundle, plan))
    if (Changed) context.print('This was a dry run; nothing was changed.')
  }
  return Changed ? EXIT_CHANGED : 0
}

function isIncomplete({ check }: BundlePlan): boolean {
  return check.Applied?.Incomplete === true
}

function isChanged(bundle: Bundle, plan: BundlePlan): boolean {
  return (
    plan.check.Applied?.Digest !== bundle.digest || isIncomplete(plan) || stepLines(plan).length > 0
  )
}

function stepLines({ check, images, prediction, release }: BundlePlan): string[] {
  const [before, after] = check.TrustVersions
  const trust =
    before === 0 ? 'Trust the given root' : `Update the trust repository to version ${after}`
  return [
    ...(before === after ? [] : [trust]),
    ...images.map((image) => `Import image ${image}`),
    ...changeLines(prediction),
    ...(release === undefined ? [] : [`Upgrade the nodes to Skein ${release.version}`]),
  ]
}

function planText(bundle: Bundle, plan: BundlePlan): string {
  const { Applied: applied } = plan.check
  const subject = `Bundle ${bundleName(bundle.manifest)}`
  if (!isChanged(bundle, plan)) return `${subject} is already applied. No changes.`
  const isReplacement = applied !== null && applied.Digest !== bundle.digest
  const replaced = isReplacement ? `, and replaces version ${applied.Version}` : ''
  const heading = `${subject} is verified${replaced}.`
  return [heading, ...stepLines(plan).map((line) => `  ${printableLine(line)}`)].join('\n')
}
