/**
 * `skein bundle apply`. After the plan, it imports the images, records the bundle with its trust
 * metadata, deploys the stack and rolls out the release. Every step can be repeated.
 */
import type { DeploymentSettings } from '../../../api/stacks/deployment-json.ts'
import { indentedMessage, printableLine } from '../../../base/printable.ts'
import { deployBundle, importBundle, isIncomplete, needsDeployment } from '../application.ts'
import { bundleName, openBundle, type Bundle } from '../manifest.ts'
import { errorWithFileNames } from '../template/bundle-paths.ts'
import type { DeployContext } from '../../../stack/deploy-context.ts'
import { changeLines } from '../../../stack/prediction-text.ts'
import { DRY_RUN_FLAGS, EXIT_CHANGED, rejectFormat } from '../../../cli/dry-run/flags.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import type { Command, CommandContext, Flag } from '../../../cli/parser/command.ts'
import {
  DEPLOY_TIMEOUT_FLAG,
  DEPLOY_DETACH_FLAG,
  deploymentSettings,
} from '../../../cli/progress-timeout.ts'
import { takePrecautions } from '../../../cli/stack/precautions.ts'
import { followDeployment } from '../../../cli/stack/progress.ts'
import { printObject } from '../../../cli/commands/inspect.ts'
import { readRoot } from '../../../cli/signing/trust-directory.ts'
import { planBundle, verifyBundle, warnAboutLeftovers, type BundlePlan } from '../plan.ts'
import { withProgress } from './progress.ts'
import { ROOT_FLAG, SITE_FLAGS, readSite } from './site.ts'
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
  DEPLOY_DETACH_FLAG,
  { name: 'prune', kind: 'boolean', help: 'Prune services that are no longer in the stack' },
  { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress the plan and progress output' },
  ROOT_FLAG,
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
    const settings = deploymentSettings(args)
    const context = withReporting(command)
    try {
      const bundle = await openBundle(args.positionals[0] ?? '')
      const plan = await planFromFlags(context, args, { bundle, settings })
      for (const warning of plan.prediction.Warnings) context.warn(indentedMessage(warning))
      warnAboutLeftovers(context, plan)
      const isDryRun = args.flag('dry-run')
      if (!isDryRun && !args.flag('quiet')) context.print(planText(bundle, plan))
      await takePrecautions(context, plan.stackPlan, { isDryRun })
      if (isDryRun) return await showDryRun(context, args, plan)
      return await carryOut(context, plan, { quiet: args.flag('quiet') })
    } catch (error) {
      throw errorWithFileNames(error)
    }
  },
}

async function planFromFlags(
  context: Context,
  args: Arguments,
  { bundle, settings }: { readonly bundle: Bundle; readonly settings: DeploymentSettings },
): Promise<BundlePlan> {
  const rootFile = args.text('root')
  const Root = rootFile === undefined ? undefined : await readRoot(rootFile)
  const quiet = args.flag('quiet') || args.has('format')
  const verified = await withProgress(context, { quiet }, (onProgress) =>
    verifyBundle(context, bundle, { Root, AllowOlder: args.flag('allow-older'), onProgress }),
  )
  const { site, problems: siteProblems } = await readSite(context, args)
  return await planBundle(context, {
    verified,
    site,
    siteProblems,
    skipsRelease: args.flag('skip-release'),
    prune: args.flag('prune'),
    settings,
  })
}

async function carryOut(
  context: Context,
  plan: BundlePlan,
  { quiet }: { readonly quiet: boolean },
): Promise<number> {
  const { options, release } = plan
  const warnings = await withProgress(context, { quiet }, (onProgress) =>
    importBundle(context, plan, { onProgress }),
  )
  for (const warning of warnings) context.warn(warning)
  const { name: stack, settings } = options
  const submission = await deployBundle(context, plan)
  const exitCode = await followDeployment(context, submission, { stack, quiet, settings })
  // The leader completes the record of a deployment that it has carried out.
  const isUnrecorded = 'serviceIds' in submission && needsDeployment(plan)
  // This must not replace the record of a newer bundle that was applied during the wait.
  if (isUnrecorded && exitCode === 0) {
    const body = { ...plan.offer, AllowOlder: false }
    await context.client.request('POST /skein/bundles', { body })
  }
  if (release === undefined) return exitCode
  const detach = settings.Detached === true
  if (exitCode === 0) return await at(featureHooks('rollOut'), 0)(context, release, { detach })
  context.warn(`Skein ${release.version} was not rolled out, because the stack has not converged.`)
  return exitCode
}

async function showDryRun(context: Context, args: Arguments, plan: BundlePlan): Promise<number> {
  const { bundle } = plan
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
