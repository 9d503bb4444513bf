/** Applies a planned bundle, for `bundle apply` and for channels. Each step can be repeated. */
import { invalidArgument } from '../../base/errors.ts'
import type { LoadedStack } from '../../compose/load.ts'
import type { DeployContext } from '../../stack/deploy-context.ts'
import { Deployment, type Submission } from '../../stack/deployment.ts'
import { awaitTurn } from '../../stack/recorded-deployment.ts'
import { importImages, type ImportOptions } from './file/import-images.ts'
import { bundleName } from './manifest.ts'
import type { BundlePlan } from './plan.ts'
import { withFileNames } from './template/bundle-paths.ts'

export function isIncomplete({ check }: BundlePlan): boolean {
  return check.Applied?.Incomplete === true
}

/** Even an update that changes nothing would be written to the log. */
export function needsDeployment(plan: BundlePlan): boolean {
  return plan.prediction.Changed || isIncomplete(plan)
}

/** Resolves to the warnings. */
export async function importBundle(
  { client }: DeployContext,
  { bundle: { file, manifest }, images }: BundlePlan,
  options: Omit<ImportOptions, 'base'>,
): Promise<readonly string[]> {
  if (images.length === 0) return []
  const { content, base } = manifest
  return await importImages(
    { client, file, content },
    { ...options, base: base && bundleName(base) },
  )
}

/**
 * Records the bundle with its trust metadata, and deploys its stack if necessary. The record then
 * stays incomplete until the deployment has succeeded.
 */
export async function deployBundle(
  context: DeployContext,
  plan: BundlePlan,
  {
    id,
    afterWait,
  }: { readonly id?: string | undefined; readonly afterWait?: () => Promise<unknown> } = {},
): Promise<Submission> {
  // The deployment that is running needs its own bundle on record, and may change the stack.
  const hasWaited = await awaitTurn(context, plan.options.name)
  if (hasWaited) await afterWait?.()
  const Incomplete = hasWaited || needsDeployment(plan)
  await context.client.request('POST /skein/bundles', { body: { ...plan.offer, Incomplete } })
  if (!Incomplete) {
    const services = plan.stackPlan.steps.filter((step) => step.type === 'service')
    return { serviceIds: services.flatMap(({ current }) => current?.ID ?? []) }
  }
  // The leader's messages are stored, so they must already have the names of the files.
  const errorAt: LoadedStack['errorAt'] = (path, message) =>
    invalidArgument(withFileNames(plan.loaded.errorAt(path, message).message))
  return await new Deployment(context, { ...plan.loaded, errorAt }, { ...plan.options, id }).start()
}
