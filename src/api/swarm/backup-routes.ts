/**
 * `/skein/backup`, a Skein extension: saves and restores an encrypted copy of the swarm's object
 * definitions, such as services, secrets and configs.
 */
import * as z from 'zod'
import { wallTimeText } from '../../base/clock.ts'
import { SwarmError, isSwarmError, type ErrorCode } from '../../base/errors.ts'
import {
  restoreDefinition,
  restoreRepositories,
  saveDefinitions,
  parseDefinitions,
  restoreChannel,
  type SavedChannel,
} from '../../control/commands/backup.ts'
import {
  createWebhook,
  webhookFormat,
  type WebhookDefinition,
} from '../../control/commands/webhook-commands.ts'
import { channelId } from '../../store/tables/channels.ts'
import { resumeService } from '../../control/volumes/restored-volumes.ts'
import { requiredFormat } from '../../store/features.ts'
import { FIRST_FORMAT } from '../../store/format.ts'
import { formatForLabels } from '../../store/specs/service-labels.ts'
import { readAuthority, writeAuthority } from '../../store/spiffe-authority.ts'
import type { IdentitySettings } from '../../store/tables/identity-authority.ts'
import { bundleId, type BundleRecord } from '../../store/tables/bundles.ts'
import { TRUST_REPOSITORY_ID, type RepositoryFiles } from '../../store/tables/trust.ts'
import { isOutOfSequence } from '../../store/transactions/contended-proposal.ts'
import { serviceAdmission } from '../admission/gates.ts'
import { scheduleNotes } from '../backups/backup-checks.ts'
import { findNode, findService } from '../lookup.ts'
import { requireManager, requireWriter, type Writer } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import { empty, json, type EmptyReply } from '../../http/reply.ts'
import { jsonBody, parameter, readBody, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route, type ReplyTo } from '../../http/router.ts'
import { decode } from '../../http/decode.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { POLICY_ID, type PolicySpec } from '../../store/tables/policy.ts'
import { loadProblemChecks, runProblemChecks } from '../problems/feature-problems.ts'
import { BACKUP_BYTES_MAX } from '../../store/specs/backup-limit.ts'

export interface RestoredObjectsJson {
  readonly Restored: readonly string[]
  readonly Kept: readonly string[]
  readonly Refused: readonly string[]
  /** Notices to show to the user. Release 0.2.0 omits this field. */
  readonly Notes?: readonly string[]
}

/** Errors that affect only one object, so that the others can still be restored. */
const PER_OBJECT_ERRORS: readonly ErrorCode[] = [
  'ALREADY_EXISTS',
  'FAILED_PRECONDITION',
  'INVALID_ARGUMENT',
  'NOT_FOUND',
  'PERMISSION_DENIED',
  'UNIMPLEMENTED',
]

/** The other parts of a restore are numbered from 0. */
const TRUST_PART = -1
const IDENTITY_PART = -3
const BUNDLES_PART = -4

type RestoreResult = Record<'Restored' | 'Kept' | 'Refused' | 'Notes', string[]>

/**
 * The body of a resume request. `Slots` maps slot numbers to the nodes that hold their data, and
 * `Node` applies to all other slots.
 */
export const resumeBody = z
  .looseObject({ Node: z.string(), Slots: z.record(z.string().regex(/^\d+$/), z.string()) })
  .exactPartial()

export function backupRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/backup', 'change', () => save(components)),
    skeinRoute('POST /skein/backup', 'change', (request) => restore(components, request)),
    skeinRoute('POST /skein/services/{id}/resume', 'change', (request) =>
      resume(components, request),
    ),
  ]
}

async function save(components: ApiComponents): Promise<ReplyTo<'GET /skein/backup'>> {
  const { store } = requireManager(components)
  const { key, ciphertext } = await components.swarm.management.sealBackup(saveDefinitions(store))
  if (`${key}\n`.length + ciphertext.length > BACKUP_BYTES_MAX) {
    const problem = `too large to be restored; the limit is ${BACKUP_BYTES_MAX} bytes`
    throw new SwarmError(
      'RESOURCE_EXHAUSTED',
      `backup: ${problem}; remove unused configs and secrets`,
    )
  }
  return json({ Key: key, Data: Buffer.from(ciphertext).toString('base64') })
}

type RestoreReply = ReplyTo<'POST /skein/backup'>

/**
 * Restores a backup. The request body consists of the key, a newline and the encrypted definitions.
 */
async function restore(components: ApiComponents, request: ApiRequest): Promise<RestoreReply> {
  const { store } = requireManager(components)
  const body = await readBody(request.body, BACKUP_BYTES_MAX)
  const end = body.indexOf('\n')
  const key = body.subarray(0, end).toString()
  const { management } = components.swarm
  const content = await management.openBackup(key, body.subarray(end + 1))
  const definitions = parseDefinitions(content)
  const { objects, repositories, trust, webhooks, identity, policy, bundles, channels } =
    definitions
  // A policy that comes from the backup does not refuse the services that ran under it.
  const admission = await serviceAdmission(components, request)
  const records = restoreRepositories(store, repositories)
  // The lower part numbers belong to the objects.
  if (records.length > 0) await requireWriter(components, request).propose(records, objects.length)
  const ids = new Map<string, string>()
  const at = wallTimeText(components.clock.wallMs())
  const result: RestoreResult = { Restored: [], Kept: [], Refused: [], Notes: [] }
  if (policy !== undefined) result[await restorePolicy(components, request, policy)].push('policy')
  if (trust !== undefined) await restoreTrust(requireWriter(components, request), trust, result)
  await restoreBundles(requireWriter(components, request), bundles, result)
  if (identity !== undefined) {
    const writer = requireWriter(components, request)
    await recordOutcome(result, 'identity settings', () =>
      restoreIdentity(writer, identity, result),
    )
  }
  for (const [part, saved] of objects.entries()) {
    const name = `${saved.table.slice(0, -1)} ${saved.spec.Name}`
    await recordOutcome(result, name, async () => {
      const restoration = restoreDefinition(store, saved, { ids, at })
      if (restoration === undefined) return 'Kept'
      const { notes } = restoration
      const admitted = await admission?.admitRestore(restoration.actions)
      const { actions = restoration.actions, warnings = [] } = admitted ?? {}
      const labels = saved.table === 'services' ? saved.spec.Labels : {}
      const holdFormat = notes.length > 0 ? requiredFormat('restoreHold') : FIRST_FORMAT
      const options = { minimumFormat: Math.max(holdFormat, formatForLabels(labels)) }
      await requireWriter(components, request, options).propose(actions, part)
      result.Notes.push(...notes.map((note) => `${name}: ${note}`), ...warnings)
      return 'Restored'
    })
  }
  for (const [position, saved] of webhooks.entries()) {
    const part = objects.length + 1 + position
    await recordOutcome(result, `webhook ${saved.spec.Name}`, () =>
      restoreWebhook(components, request, saved, part),
    )
  }
  const firstPart = objects.length + 1 + webhooks.length
  await restoreChannels(components, request, { channels, firstPart, result })
  if (result.Restored.includes('policy')) result.Notes.push(...(await violationNotes(components)))
  result.Notes.push(...scheduleNotes(store, definitions.labels))
  const attributes = { objects: String(result.Restored.length) }
  if (result.Restored.length > 0)
    components.events.emit({ type: 'swarm', action: 'restore', id: '', attributes })
  return json(result)
}

async function restoreWebhook(
  components: ApiComponents,
  request: ApiRequest,
  saved: WebhookDefinition,
  part: number,
): Promise<'Kept' | 'Restored'> {
  const minimumFormat = webhookFormat(saved.spec.Type)
  const { store, propose } = requireWriter(components, request, { minimumFormat })
  if (store.find('webhooks', 'name', saved.spec.Name).length > 0) return 'Kept'
  await propose(createWebhook(saved), part)
  return 'Restored'
}

/** Must run last, because a channel may start to deploy its stack immediately. */
async function restoreChannels(
  components: ApiComponents,
  request: ApiRequest,
  {
    channels,
    firstPart,
    result,
  }: { channels: readonly SavedChannel[]; firstPart: number; result: RestoreResult },
): Promise<void> {
  const minimumFormat = requiredFormat('channels')
  const { store, propose } = requireWriter(components, request, { minimumFormat })
  for (const [position, saved] of channels.entries()) {
    await recordOutcome(result, `channel ${saved.spec.Name}`, async () => {
      if (store.get('channels', channelId(saved.spec.Name)) !== undefined) return 'Kept'
      await propose([restoreChannel(saved)], firstPart + position)
      return 'Restored'
    })
  }
}

/** An existing repository is always kept, because a backup must not undo a revocation. */
async function restoreTrust(
  { store, propose }: Writer,
  files: RepositoryFiles,
  result: RestoreResult,
): Promise<void> {
  await recordOutcome(result, 'trust repository', async () => {
    if (store.get('trust', TRUST_REPOSITORY_ID) !== undefined) return 'Kept'
    const { acceptUpdate } = await import('../../trust/tuf/accept-update.ts')
    await propose([acceptUpdate(store, files, undefined)], TRUST_PART)
    result.Notes.push(
      'trust repository: to add later signatures and revocations, run: skein trust publish',
    )
    return 'Restored'
  })
}

/** Without these records, a restored site would accept bundles that are older than its stacks. */
async function restoreBundles(
  { store, propose }: Writer,
  saved: readonly BundleRecord[],
  result: RestoreResult,
): Promise<void> {
  if (saved.length === 0) return
  await recordOutcome(result, 'applied bundles', async () => {
    const actions = saved
      .map((record) => ({ ...record, id: bundleId(record.name) }))
      .filter(({ id }) => store.get('bundles', id) === undefined)
      .map((object) => ({ type: 'create', table: 'bundles', object }) as const)
    if (actions.length === 0) return 'Kept'
    await propose(actions, BUNDLES_PART)
    return 'Restored'
  })
}

/** Must run before the services are restored, so that they keep their SPIFFE IDs. */
async function restoreIdentity(
  { store, propose }: Writer,
  spec: IdentitySettings,
  { Notes: notes }: RestoreResult,
): Promise<'Restored' | 'Kept'> {
  const existing = readAuthority(store)?.spec.trustDomain
  if (existing === undefined) {
    await propose([writeAuthority(store, { spec })], IDENTITY_PART)
    notes.push('identity settings: the roots are new; outside systems need: skein identity bundle')
    return 'Restored'
  }
  if (existing !== spec.trustDomain) {
    notes.push(`identity settings: the trust domain is ${existing}, not ${spec.trustDomain}`)
  }
  return 'Kept'
}

/** Restores one object, and adds its name to the matching list of `result`. */
async function recordOutcome(
  result: RestoreResult,
  name: string,
  restoreObject: () => Promise<'Restored' | 'Kept'>,
): Promise<void> {
  try {
    result[await restoreObject()].push(name)
  } catch (error) {
    if (!isSwarmError(error) || !PER_OBJECT_ERRORS.includes(error.code)) throw error
    result.Refused.push(`${name}: ${error.message}`)
  }
}

/**
 * Starts a restored service that is waiting for its volumes. It is safe to retry after a failure.
 */
async function resume(components: ApiComponents, request: ApiRequest): Promise<EmptyReply> {
  const { store, propose } = requireWriter(components, request)
  const { Node: defaultNode, Slots: slots = {} } = decode(resumeBody, await jsonBody(request))
  const chosen = {
    others: defaultNode === undefined ? undefined : findNode(store, defaultNode),
    bySlot: new Map(
      Object.entries(slots).map(([slot, node]) => [Number(slot), findNode(store, node)]),
    ),
  }
  const { id, spec, awaitedVolumes } = findService(store, parameter(request, 'id'))
  if (awaitedVolumes === undefined && (defaultNode !== undefined || chosen.bySlot.size > 0)) {
    const problem = 'is not waiting for its volumes; to move it, use a constraint'
    throw new SwarmError('FAILED_PRECONDITION', `service "${spec.Name}" ${problem}`)
  }
  if (awaitedVolumes !== undefined)
    await (await serviceAdmission(components, request))?.admitStored(spec)
  for (let part = 0; findService(store, id).awaitedVolumes !== undefined; part += 1) {
    try {
      await propose(resumeService(store, findService(store, id), chosen), part)
    } catch (error) {
      // Retry if the leader updated the service concurrently, for example to allocate its ports.
      if (!isOutOfSequence(error)) throw error
    }
  }
  return empty()
}

/**
 * Restores the policy of a backup. It comes before the services, so that none runs without it.
 *
 * A swarm that already has a policy keeps it.
 * @throws FAILED_PRECONDITION if the swarm cannot enforce a policy yet, which ends the restore
 */
async function restorePolicy(
  components: ApiComponents,
  request: ApiRequest,
  spec: PolicySpec,
): Promise<'Restored' | 'Kept'> {
  const requestId = identifierFrom('restored policy', request.requestId)
  const { propose } = requireWriter(components, { ...request, requestId })
  try {
    await propose([{ type: 'create', table: 'policies', object: { id: POLICY_ID, spec } }])
    return 'Restored'
  } catch (error) {
    if (isSwarmError(error, 'ALREADY_EXISTS')) return 'Kept'
    if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    const problem = 'nothing was restored, because the backup has a policy'
    throw new SwarmError(error.code, `backup: ${problem}, and ${error.message}`, { cause: error })
  }
}

/** A service that only kept running because it predates a rule is new to this swarm's nodes. */
async function violationNotes(components: ApiComponents): Promise<string[]> {
  const { store } = requireManager(components)
  await loadProblemChecks(components)
  return runProblemChecks(store, components.clock.wallMs())
    .flatMap(({ problems }) => problems)
    .filter(({ Kind, Intended }) => Kind === 'policy-violation' && Intended !== true)
    .map(({ Subject, Reason }) => {
      const effect = 'nodes refuse its new tasks until you update it or add an exception'
      return `service ${Subject}: violates policy ${Reason}; ${effect}`
    })
}
