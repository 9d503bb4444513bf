/**
 * Verifies a bundle and works out what applying it would do, without changing anything. Whatever
 * the site lacks is reported in one error, because each attempt may cost a trip.
 */
import type { BundleCheckJson, BundleOfferJson } from './api-types.ts'
import type { PredictionJson } from '../../api/dry-run/prediction-json.ts'
import { repositoryJson } from '../../trust/tuf/repository-json.ts'
import { isSwarmError } from '../../base/errors.ts'
import { verifyContent, type ProgressOptions } from './file/content.ts'
import { checkImages } from './file/import-images.ts'
import { bundleName, type Bundle } from './manifest.ts'
import { checkPlatforms, missingImages, withBundledImage } from './stack-images.ts'
import { withFileNames } from './template/bundle-paths.ts'
import { loadSiteStack, type Site } from './template/site-stack.ts'
import { ApiError } from '../../client/connection.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { LoadedStack } from '../../compose/load.ts'
import type { DeployContext } from '../../stack/deploy-context.ts'
import { Deployment, type DeployOptions } from '../../stack/deployment.ts'
import { leftoverWarning } from '../../stack/objects.ts'
import type { StackPlan } from '../../stack/plan.ts'
import { RecordingClient } from '../../stack/recording-client.ts'
import { NOTHING_DEPLOYED } from '../../stack/validation.ts'
import { CommandError } from '../../base/command-error.ts'
import { planRelease, type ReleasePlan } from './included-release.ts'

export interface PlanRequest extends Pick<DeployOptions, 'prune' | 'settings'> {
  readonly verified: VerifiedBundle
  readonly site: Site
  /** The problems that were found while reading the site's files. */
  readonly siteProblems?: readonly string[]
  readonly skipsRelease: boolean
}

export interface VerifiedBundle {
  readonly bundle: Bundle
  readonly offer: BundleOfferJson
  readonly check: BundleCheckJson
}

export interface BundlePlan extends VerifiedBundle {
  readonly loaded: LoadedStack
  readonly options: DeployOptions
  /** The images that the manager lacks, or whose names will move. */
  readonly images: readonly string[]
  readonly prediction: PredictionJson
  readonly stackPlan: StackPlan
  readonly release: ReleasePlan['release']
}

/** Lists everything that keeps a bundle from being applied. */
export class PlanError extends CommandError {
  readonly problems: readonly string[]
  /** See `ReleasePlan.lacksBase`. */
  readonly lacksBase: boolean

  constructor({ manifest }: Bundle, problems: readonly string[], lacksBase = false) {
    const heading = `Bundle ${bundleName(manifest)} cannot be applied:`
    super([heading, ...problems.map((line) => `  ${line}`), 'Nothing was changed.'].join('\n'))
    this.problems = problems
    this.lacksBase = lacksBase
  }
}

/** @throws PlanError, ApiError, INVALID_ARGUMENT */
export async function planBundle(
  context: DeployContext,
  { verified, site, siteProblems = [], skipsRelease, prune, settings }: PlanRequest,
): Promise<BundlePlan> {
  const { bundle, offer, check } = verified
  const { client } = context
  const { name, template, content } = bundle.manifest
  const api = new SwarmApi(client)
  const nodes = await api.nodes()
  const { loaded, isComplete, ...stack } = loadSiteStack(name, template, site)
  const { release, ...included }: ReleasePlan = skipsRelease
    ? { notes: [], problems: [] }
    : await planRelease(bundle, { client, nodes, check })
  const platforms = checkPlatforms(content, nodes)
  for (const notice of [...stack.notices, ...included.notes, ...platforms.warnings])
    context.warn(notice)
  const problems = [
    ...siteProblems,
    ...stack.problems,
    ...missingImages(loaded.stack, content),
    ...platforms.problems,
    ...included.problems,
  ]
  const images = await collect(problems, () => changedImages(context, bundle))
  const options: DeployOptions = {
    name,
    prune,
    settings: { ...settings, Bundle: bundle.digest },
    isDryRun: false,
    // Resolving a tag could contact a registry.
    resolveImage: 'never',
    pin: (spec) => withBundledImage(spec, content),
    isBundle: true,
  }
  if (!isComplete)
    problems.push(
      ...(await missingExternals(new Deployment(context, loaded, options), loaded, bundle)),
    )
  const rehearsal = isComplete
    ? await collect(problems, () => rehearse(context, { offer, loaded, options }))
    : undefined
  if (problems.length === 0 && images !== undefined && rehearsal !== undefined) {
    return { ...verified, loaded, options, images, release, ...rehearsal }
  }
  throw new PlanError(bundle, [...new Set(problems)].map(withFileNames), included.lacksBase)
}

/** Warns about the services that have left the stack, unless they are pruned. */
export function warnAboutLeftovers(
  context: DeployContext,
  { stackPlan: { leftovers }, options }: BundlePlan,
): void {
  if (!options.prune && leftovers.length > 0) context.warn(leftoverWarning(leftovers))
}

/**
 * The manager checks the manifest, whose digests then vouch for the content.
 * @throws ApiError, INVALID_ARGUMENT
 */
export async function verifyBundle(
  context: DeployContext,
  bundle: Bundle,
  { Root, AllowOlder, ...progress }: Pick<BundleOfferJson, 'Root' | 'AllowOlder'> & ProgressOptions,
): Promise<VerifiedBundle> {
  const Repository = repositoryJson(bundle.repository.files)
  const offer = { Manifest: bundle.text, Repository, Root, AllowOlder: AllowOlder === true }
  const check = await context.client.request('POST /skein/bundles/check', { body: offer })
  for (const warning of check.Warnings) context.warn(warning)
  await verifyContent(bundle.file, bundle.manifest.content, progress)
  return { bundle, offer, check }
}

/** Returns the result of `action`, or adds the reasons why it failed to `problems`. */
async function collect<T>(problems: string[], action: () => Promise<T>): Promise<T | undefined> {
  try {
    return await action()
  } catch (error) {
    if (!isSwarmError(error) && !(error instanceof ApiError)) throw error
    problems.push(...error.message.split('\n').filter((line) => line !== NOTHING_DEPLOYED))
    return undefined
  }
}

async function changedImages(
  { client }: DeployContext,
  { file, manifest }: Bundle,
): Promise<string[]> {
  const { content, base } = manifest
  const plan = await checkImages({ client, file, content }, { base: base && bundleName(base) })
  return plan.images.filter(({ isCurrent }) => !isCurrent).map(({ reference }) => reference)
}

/** Deploys to a copy of the store that has the bundle's signatures, which a policy may need. */
async function rehearse(
  context: DeployContext,
  { offer, loaded, options }: Pick<BundlePlan, 'offer' | 'loaded' | 'options'>,
): Promise<Pick<BundlePlan, 'prediction' | 'stackPlan'>> {
  const client = new RecordingClient(context.client)
  await client.request('POST /skein/bundles', { body: offer })
  const silent = { ...context, client, print: () => undefined }
  const stackPlan = await new Deployment(silent, loaded, options).rehearse()
  return { prediction: await client.predict(), stackPlan }
}

/** The daemon cannot validate a stack that lacks a variable, but these can be looked up. */
async function missingExternals(
  deployment: Deployment,
  loaded: LoadedStack,
  { manifest: { template } }: Bundle,
): Promise<string[]> {
  const { unusable } = (await deployment.plan({ loaded, uploads: new Map() })).plan
  const missing = [
    ...template.secrets
      .filter((item) => unusable.secrets.has(item.name))
      .map((item) => `secret ${item.name}`),
    ...template.externals
      .filter(({ kind, name: item }) => {
        return kind === 'network'
          ? unusable.networks.has(item)
          : kind === 'config' && unusable.configs.has(item)
      })
      .map((item) => `${item.kind} ${item.name}`),
  ]
  return missing
    .filter((item) => !item.includes('$'))
    .map((item) => `${item} is missing; create it first`)
}
