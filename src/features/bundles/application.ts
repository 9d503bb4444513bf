/** Applies a planned bundle, for `bundle apply` and for channels. Each step can be repeated. */
import type { DeployContext } from '../../stack/deploy-context.ts'
import { Deployment } from '../../stack/deployment.ts'
import type { ProgressOptions } from './file/content.ts'
import { importImages } from './file/import-images.ts'
import { bundleName } from './manifest.ts'
import type { BundlePlan } from './plan.ts'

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
  options: ProgressOptions,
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
 * stays incomplete. Resolves to the IDs of the stack's services.
 */
export async function deployBundle(
  context: DeployContext,
  plan: BundlePlan,
): Promise<readonly string[]> {
  const Incomplete = needsDeployment(plan)
  await context.client.request('POST /skein/bundles', { body: { ...plan.offer, Incomplete } })
  return Incomplete
    ? await new Deployment(context, plan.loaded, plan.options).run()
    : plan.serviceIds
}
