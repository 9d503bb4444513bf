/**
 * Backs up and restores the objects that users defined: networks, configs, secrets and services, in
 * dependency order. Each object keeps its ID so that references from services stay valid. If the
 * swarm already has an object with the same name, that object is kept and used instead.
 *
 * A restore never starts a job, because a job that was unfinished in the backup has probably
 * completed since. Services with node-local volumes wait for their data (`restored-volumes.ts`).
 *
 * A backup also holds the swarm's local image repositories. Without them, a restored service could
 * take an image of the same name from Docker Hub. Webhooks are saved without their alerts.
 */
import { SwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { features } from '../../store/features.ts'
import { pack, unpack } from '../../store/message-pack.ts'
import { isRecord } from '../../store/plain-value.ts'
import { withFileIds } from '../../store/specs/file-references.ts'
import { hasSchedule } from '../../store/specs/job-schedule.ts'
import { withRunOptions } from '../../store/specs/run-options.ts'
import { REGISTRY_CREDENTIALS } from '../../store/specs/sealed-parts.ts'
import { invalidLabels } from '../../store/specs/service-labels.ts'
import type { Labels, NetworkSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { readAuthority } from '../../store/spiffe-authority.ts'
import type { BundleRecord } from '../../store/tables/bundles.ts'
import { channelId, type Channel } from '../../store/tables/channels.ts'
import type { FileRotation } from '../../store/tables/file-rotation.ts'
import type { IdentitySettings } from '../../store/tables/identity-authority.ts'
import { POLICY_ID, type PolicySpec } from '../../store/tables/policy.ts'
import { CONTENT, sealedContent, unsealed } from '../../store/tables/secrets.ts'
import type { SavedVolumes, Service } from '../../store/tables/services.ts'
import { TRUST_REPOSITORY_ID, type RepositoryFiles } from '../../store/tables/trust.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { activeNetworks, withNetworkTargets } from '../allocator/networks.ts'
import { isJob, completedCount } from '../model/service-mode.ts'
import { awaitedVolumes, holdAdvice, holdReason, saveVolumes } from '../volumes/restored-volumes.ts'
import { createService } from './commands.ts'
import { createNetwork } from './network-commands.ts'
import { createFile, type FileSpec } from './secret-commands.ts'
import { webhookUrl, type WebhookDefinition } from './webhook-commands.ts'

const VERSION = 1

/** Older releases refuse this version. They would restore the services without their policy. */
const POLICY_VERSION = 2

const VERSIONS: readonly unknown[] = [VERSION, POLICY_VERSION]

/** One object in a backup. */
export type SavedObject =
  | { readonly table: 'networks'; readonly id: string; readonly spec: NetworkSpec }
  | {
      readonly table: 'configs' | 'secrets'
      readonly id: string
      readonly spec: FileSpec
      readonly content: Uint8Array
      readonly rotation?: FileRotation | undefined
    }
  | {
      readonly table: 'services'
      readonly id: string
      readonly spec: ServiceSpec
      /** The service's registry credentials, which are not part of the visible spec. */
      readonly account?: string
      /** Release 0.2.0 does not save or read `volumes` or `job`. */
      readonly volumes?: readonly SavedVolumes[]
      readonly siteSlots?: Service['siteSlots']
      readonly job?: { readonly completed: number; readonly lastExecution: string }
    }

/** The content of a backup. */
interface Definitions {
  readonly objects: readonly SavedObject[]
  /** IDs in the `localRepositories` table. Release 0.2.0 does not save or read them. */
  readonly repositories: readonly string[]
  /** Kept apart from `objects`, where release 0.2.0 would fail on them. */
  readonly webhooks: readonly WebhookDefinition[]
  readonly trust?: RepositoryFiles
  /** The SPIFFE authority's keys are not saved, so a restore cannot revive revoked ones. */
  readonly identity?: IdentitySettings
  readonly policy?: PolicySpec
  readonly bundles: readonly BundleRecord[]
  readonly channels: readonly SavedChannel[]
  /** The swarm's labels, which include the schedule of these backups. They are not restored. */
  readonly labels: Labels
}

/**
 * Serialises all definitions, unencrypted.
 * @throws UNAVAILABLE while this manager cannot decrypt secrets
 */
export function saveDefinitions(store: StoreView): Uint8Array {
  const networks = activeNetworks(store).map(({ id, spec }) => ({ table: 'networks', id, spec }))
  const configs = store.list('configs').map(({ id, spec, data, rotation }) => {
    return { table: 'configs', id, spec, content: data, ...withoutUndefined({ rotation }) }
  })
  const secrets = store.list('secrets').map((secret) => {
    const { id, spec, rotation, [CONTENT]: content } = secret
    if (content !== undefined)
      return { table: 'secrets', id, spec, content, ...withoutUndefined({ rotation }) }
    const message = `secret ${spec.Name}: this manager does not have its key yet; try again`
    throw new SwarmError('UNAVAILABLE', message)
  })
  const services = store.list('services').map((service) => saveService(store, service))
  const objects = [...networks, ...configs, ...secrets, ...services]
  const repositories = store.list('localRepositories').map(({ id }) => id)
  const webhooks = store
    .list('webhooks')
    .map((webhook) => ({ id: webhook.id, spec: webhook.spec, url: webhookUrl(webhook) }))
  const trust = store.get('trust', TRUST_REPOSITORY_ID)?.files ?? null
  const identity = readAuthority(store)?.spec ?? null
  const policy = store.get('policies', POLICY_ID)?.spec ?? null
  const bundles = store
    .list('bundles')
    .map(({ name, version, digest, images }) => ({ name, version, digest, images }))
  const version = policy === null ? VERSION : POLICY_VERSION
  const settings = { identity, policy, labels: store.cluster()?.spec.Labels ?? {} }
  const updates = { bundles, channels: store.list('channels').map(saveChannel) }
  return pack({ version, objects, repositories, trust, webhooks, ...updates, ...settings })
}

function saveService(store: StoreView, service: Service): object {
  const { id, jobStatus, siteSlots, meta } = service
  // A restored service has no canary phase, so it must start with the promoted spec.
  const spec = (service.canary && service.previousSpec) ?? service.spec
  const job = isJob(spec)
    ? {
        completed: completedCount(service, store.find('tasks', 'serviceId', id)),
        lastExecution: jobStatus?.lastExecution ?? meta.createdAt,
      }
    : undefined
  const account = REGISTRY_CREDENTIALS.read(spec.TaskTemplate.ContainerSpec)
  const volumes = saveVolumes(store, service)
  return { table: 'services', id, spec, volumes, ...withoutUndefined({ account, job, siteSlots }) }
}

/**
 * Parses the output of {@link saveDefinitions}.
 * @throws INVALID_ARGUMENT, NEWER_FORMAT
 */
export function parseDefinitions(bytes: Uint8Array): Definitions {
  const value = unpack(bytes)
  if (
    !isRecord(value) ||
    !VERSIONS.includes(value['version']) ||
    !Array.isArray(value['objects'])
  ) {
    const message = 'backup: written by a newer version of Skein; install that release'
    throw new SwarmError('NEWER_FORMAT', message)
  }
  // Older releases leave some fields out, and a setting that does not exist is saved as null.
  const saved = Object.entries(value).filter(
    ([name, field]) => name !== 'version' && field !== null,
  )
  const empty = { objects: [], repositories: [], webhooks: [], bundles: [], channels: [] }
  // Only `saveDefinitions` writes this data, and a backup is encrypted, so it needs no validation.
  return { ...empty, labels: {}, ...Object.fromEntries(saved) }
}

/** Returns the actions that must be applied before any service is restored. */
export function restoreRepositories(store: StoreView, ids: readonly string[]): readonly Action[] {
  return features(store).hubNames && ids.length > 0 ? [{ type: 'recordRepositories', ids }] : []
}

/** The result of restoring one object. */
interface Restoration {
  readonly actions: readonly Action[]
  /** Notes on why the object is not running and how to start it. Empty if no action is needed. */
  readonly notes: readonly string[]
}

/**
 * Restores `saved`, or returns undefined if it exists or its name is taken. `ids` maps saved IDs to
 * the IDs of the existing objects that replace them.
 * @throws the same errors as the command that creates this kind of object
 */
export function restoreDefinition(
  store: StoreView,
  saved: SavedObject,
  { ids, at }: { readonly ids: Map<string, string>; readonly at: string },
): Restoration | undefined {
  const { id, table } = saved
  const [existing] = store.find(table, 'name', saved.spec.Name)
  if (existing !== undefined) {
    ids.set(id, existing.id)
    return undefined
  }
  if (saved.table === 'networks') {
    return { actions: createNetwork(store, { id, spec: saved.spec }), notes: [] }
  }
  if (saved.table !== 'services') {
    // A rotation since the backup may have given this version another name.
    if (store.get(table, id) !== undefined) return undefined
    const rotation = features(store).rotation ? saved.rotation : undefined
    return { actions: createFile(store, saved.table, { ...saved, rotation }), notes: [] }
  }
  // An older release may have stored any value in a label that it did not know.
  const invalid = invalidLabels(saved.spec.Labels)
  const valid = withRunOptions(withoutLabels(saved.spec, invalid), features(store))
  const supported = withSupportedLookup(store, valid)
  const spec = withMappedIds(supported, saved.account, ids)
  const { completed = 0, lastExecution = at } = saved.job ?? {}
  const state = withoutUndefined({
    awaitedVolumes: awaitedVolumes(spec, saved.volumes),
    siteSlots: features(store).siteReplicas ? saved.siteSlots : undefined,
    jobStatus: isJob(spec) ? { iteration: 0, lastExecution, restored: { completed } } : undefined,
  })
  const waitReason = holdReason({ spec, ...state })
  const notes = [
    ...[...invalid.values()].map((problem) => `${problem}; the label was removed`),
    ...(waitReason === undefined ? [] : [`${waitReason}; ${holdAdvice(spec.Name)}`]),
    ...(isJob(spec) ? [jobNote(spec, saved.job?.completed)] : []),
  ]
  return { actions: createService(store, { id, spec, ...state }), notes }
}

function withoutLabels(spec: ServiceSpec, labels: ReadonlyMap<string, string>): ServiceSpec {
  if (labels.size === 0) return spec
  const kept = Object.entries(spec.Labels ?? {}).filter(([label]) => !labels.has(label))
  return { ...spec, Labels: Object.fromEntries(kept) }
}

/** A swarm that cannot record its local repositories must not use Docker Hub. */
function withSupportedLookup(store: StoreView, spec: ServiceSpec): ServiceSpec {
  const { ImageLookup: _lookup, ...TaskTemplate } = spec.TaskTemplate
  return features(store).hubNames ? spec : { ...spec, TaskTemplate }
}

function jobNote({ Name: name, Labels }: ServiceSpec, completed: number | undefined): string {
  if (hasSchedule(Labels)) return 'this job continues with its next scheduled run'
  const count = completed === undefined ? '' : ` (completed tasks in the backup: ${completed})`
  return `this job is not run again${count}; to run it: skein service update --force ${name}`
}

function withMappedIds(
  spec: ServiceSpec,
  account: string | undefined,
  ids: ReadonlyMap<string, string>,
): ServiceSpec {
  const mapId = (id: string): string => ids.get(id) ?? id
  const container = withFileIds(spec.TaskTemplate.ContainerSpec, ({ id }) => mapId(id))
  const ContainerSpec =
    account === undefined ? container : REGISTRY_CREDENTIALS.with(container, account)
  return withNetworkTargets(
    { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } },
    mapId,
  )
}

export interface SavedChannel extends Pick<Channel, 'spec' | 'revision'> {
  readonly deployedRevision: number
  readonly failed: readonly string[]
  readonly content: Uint8Array
}

/** An update in progress is not saved, so the restored swarm deploys its stack again. */
function saveChannel(channel: Channel): SavedChannel {
  const { spec, revision, status } = channel
  const deployedRevision = status.update === undefined ? status.revision : 0
  return {
    spec,
    revision,
    deployedRevision,
    failed: status.failed,
    content: sealedContent(channel),
  }
}

export function restoreChannel(saved: SavedChannel): Action {
  const { spec, revision, deployedRevision, failed, content } = saved
  const object = {
    id: channelId(spec.Name),
    spec,
    revision,
    request: { serial: 0, isDownloadOnly: false },
    status: { answered: 0, revision: deployedRevision, failed },
    ...unsealed(content),
  }
  return { type: 'create', table: 'channels', object }
}
