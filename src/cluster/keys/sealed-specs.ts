/**
 * Service specs contain passwords, and every node has the whole log. Environments, registry
 * credentials and volume options are therefore encrypted before they enter the log:
 *
 *   API ──Env──► sealed(actions) ──► log and replicas: ContainerSpec.SealedEnv
 *                                      ├─ its key in the table of keys, for managers
 *                                      └─ its key in each task, for the task's node alone
 *
 * The content of a secret (`tables/secrets.ts`) is handled in the same way, and its key is added to
 * each task that references it. A task's node decrypts these values with `task-secrets.ts`.
 * A webhook's URL, a channel's settings and the SPIFFE authority's keys are sealed like secrets
 * that no task references.
 *
 * Sealing happens when proposing and decryption when reading, so the code in between is unaware of
 * both. An unchanged value keeps its ciphertext, so tasks are only replaced when a spec really
 * changes.
 */
import { isDeepStrictEqual } from 'node:util'
import { deflateRawSync } from 'node:zlib'
import { SwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import { NodeSealer } from '../../identity/node-encryption.ts'
import { newDataKey, unseal, seal } from '../../identity/sealing.ts'
import { features } from '../../store/features.ts'
import {
  FORMERLY_CLEAR_PARTS,
  SEALED_PARTS,
  isInClearText,
} from '../../store/specs/sealed-parts.ts'
import type { SealedPart, Plaintext } from '../../store/specs/sealed-parts.ts'
import type { ContainerSpec, ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { TableName } from '../../store/tables.ts'
import { CHANNEL_TABLES } from '../../store/tables/channels.ts'
import type { SealedKey } from '../../store/tables/keys.ts'
import { noDataKeyError } from '../../store/tables/manager-keys.ts'
import { CONTENT, type SealedContent } from '../../store/tables/secrets.ts'
import type { Service } from '../../store/tables/services.ts'
import { secretsWithoutKeys, type Task } from '../../store/tables/tasks.ts'
import type { Action, Draft } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { ClusterKeys } from './cluster-keys.ts'
import { SECRET_PURPOSE, TASK_PURPOSE, keyIdOf, decryptPart } from './task-secrets.ts'

/**
 * Maximum number of cached grants (keys sealed for one node). A full cache is cleared and refilled
 * on demand.
 */
const GRANTS_MAX = 10_000

const KEY_PURPOSE = 'skein key'

interface Components {
  readonly store: StoreView
  readonly keys: Pick<ClusterKeys, 'dataKey' | 'sealKey' | 'unsealKey'>
  readonly random: Random
}

/** A key that has not been added to the store yet. */
interface NewKey {
  readonly id: string
  readonly key: Uint8Array
}

/** Seals and decrypts a swarm's specs on a manager. */
export class SealedSpecs {
  readonly #components: Components
  /**
   * Cache of grants, by key ID and node ID. A grant is a key sealed for one node, and a service's
   * tasks on that node share it.
   */
  readonly #grants = new Map<string, string>()
  /** Cache of decrypted templates. It stays valid because objects in the store are immutable. */
  readonly #decrypted = new WeakMap<TaskSpec, TaskSpec>()
  /** The key of the most recent grant. Consecutive grants are usually for the same key. */
  #grantedKey: NewKey | undefined
  #nodeSealer: NodeSealer | undefined

  constructor(components: Components) {
    this.#components = components
  }

  /**
   * Returns `actions` with their secret parts sealed, plus the actions that store any new keys.
   * @throws NOT_MANAGER or UNAVAILABLE if this node does not hold the data key
   */
  sealed(actions: readonly Action[]): readonly Action[] {
    if (!features(this.#components.store).sealedSpecs) return actions
    return actions.flatMap((action): readonly Action[] => {
      if (action.type !== 'create' && action.type !== 'update') return [action]
      if (action.table === 'tasks') {
        const object = this.#withKeys(action.object)
        return [object === action.object ? action : { ...action, object }]
      }
      if (writesContent(action)) return this.#sealWrite(action)
      if (action.table === 'identityAuthority') {
        const sealed = action.object.roots.map((root) => this.#sealContent(root))
        const object = { ...action.object, roots: sealed.map((root) => root.object) }
        return [{ ...action, object }, ...sealed.flatMap(({ added }) => added)]
      }
      if (action.table !== 'services') return [action]
      const { spec, added } = this.#sealSpec(action.object)
      return [{ ...action, object: { ...action.object, spec } }, ...added]
    })
  }

  /** Returns the service, with the parts that this node may read decrypted. */
  decryptService(service: Service): Service {
    const { spec, previousSpec } = service
    const decrypted = this.#decryptSpec(spec)
    const previous = previousSpec === undefined ? undefined : this.#decryptSpec(previousSpec)
    if (decrypted === spec && previous === previousSpec) return service
    return {
      ...service,
      spec: decrypted,
      ...(previous === undefined ? {} : { previousSpec: previous }),
    }
  }

  /** Like {@link decryptService}, for a task. */
  decryptTask(task: Task): Task {
    const spec = this.#decryptTemplate(task.spec)
    return spec === task.spec ? task : { ...task, spec }
  }

  /** Returns a secret or webhook whose content is decrypted on access, if this node may read it. */
  decryptSecret<T extends SealedContent>(secret: T): T {
    const content = (): Uint8Array | undefined => {
      const key = this.#findKey(secret.keyId)
      return key === undefined ? undefined : unseal(key, SECRET_PURPOSE, secret.box)
    }
    return {
      ...secret,
      get [CONTENT]() {
        return content()
      },
    }
  }

  #decryptSpec(spec: ServiceSpec): ServiceSpec {
    const TaskTemplate = this.#decryptTemplate(spec.TaskTemplate)
    return TaskTemplate === spec.TaskTemplate ? spec : { ...spec, TaskTemplate }
  }

  #decryptTemplate(template: TaskSpec): TaskSpec {
    const parts = SEALED_PARTS.filter(({ sealed }) => template.ContainerSpec[sealed] !== undefined)
    if (parts.length === 0) return template
    const existing = this.#decrypted.get(template)
    if (existing !== undefined) return existing
    let ContainerSpec = template.ContainerSpec
    let isComplete = true
    for (const part of parts) {
      const { [part.sealed]: box = '', ...rest } = ContainerSpec
      const secret = this.#decrypt(part, box)
      ContainerSpec = secret === undefined ? rest : part.with(rest, secret)
      isComplete &&= secret !== undefined
    }
    const decrypted = { ...template, ContainerSpec }
    // Do not cache a partial result, because the missing key may arrive soon.
    if (isComplete) this.#decrypted.set(template, decrypted)
    return decrypted
  }

  /** Decrypts one part. Returns undefined if this node may not read it. */
  #decrypt(part: SealedPart, sealed: string): Plaintext | undefined {
    const key = this.#findKey(keyIdOf(sealed))
    return key === undefined ? undefined : decryptPart(part, sealed, key)
  }

  #findKey(id: string): Uint8Array | undefined {
    const { store, keys } = this.#components
    const row = store.get('keys', id)
    return row === undefined ? undefined : keys.unsealKey(store, KEY_PURPOSE, row)
  }

  /** Returns the sealed spec and the actions that store its new keys. */
  #sealSpec(draft: Draft<Service>): {
    readonly spec: ServiceSpec
    readonly added: readonly Action[]
  } {
    const stored = this.#components.store.get('services', draft.id)
    const storedContainers = [stored?.spec, stored?.previousSpec].flatMap((spec) => {
      return spec?.TaskTemplate.ContainerSpec ?? []
    })
    const added: Action[] = []
    let { ContainerSpec } = draft.spec.TaskTemplate
    for (const part of SEALED_PARTS) {
      const existing = storedContainers.flatMap((container) => container[part.sealed] ?? [])
      const { box, key } = this.#sealPart(part, ContainerSpec, existing)
      ContainerSpec = withCiphertext(part, ContainerSpec, box)
      if (key !== undefined) added.push(this.#storeKeyAction(key))
    }
    const TaskTemplate = { ...draft.spec.TaskTemplate, ContainerSpec }
    return { spec: { ...draft.spec, TaskTemplate }, added }
  }

  #sealWrite<A extends ContentWrite>(action: A): readonly (A | Action)[] {
    const { object, added } = this.#sealContent(action.object)
    return [{ ...action, object }, ...added]
  }

  /** Seals the content of a new secret or webhook. An existing one keeps its ciphertext. */
  #sealContent<T extends SealedContent>(
    draft: T,
  ): {
    readonly object: Omit<T, typeof CONTENT>
    readonly added: readonly Action[]
  } {
    const { [CONTENT]: content, ...secret } = draft
    if (content === undefined || draft.keyId !== '') return { object: secret, added: [] }
    const key = this.#newKey()
    const box = seal(this.#components, key.key, SECRET_PURPOSE, content)
    return { object: { ...secret, keyId: key.id, box }, added: [this.#storeKeyAction(key)] }
  }

  /**
   * Returns the part's ciphertext, if any, and its key if the key is new. `existing` lists the
   * ciphertexts that the service already has.
   */
  #sealPart(
    part: SealedPart,
    container: ContainerSpec,
    existing: readonly string[],
  ): { readonly box?: string | undefined; readonly key?: NewKey } {
    const { [part.sealed]: supplied } = container
    const secret = part.read(container) ?? ''
    if (isEmpty(secret)) {
      const { store, keys } = this.#components
      // A node without the data key sees the spec with this part omitted, so writing that spec back
      // would erase the part.
      const wouldErase = supplied === undefined && existing.length > 0
      if (wouldErase && keys.dataKey(store) === undefined) throw noDataKeyError()
      // Keep a supplied ciphertext only if it is already stored. Only the control plane passes in a
      // service that still has its stored ciphertext.
      return { box: existing.find((box) => box === supplied) }
    }
    const unchanged = existing.find((box) => isDeepStrictEqual(this.#decrypt(part, box), secret))
    if (unchanged !== undefined) return { box: unchanged }
    return this.#sealWithNewKey(part, secret)
  }

  /**
   * Returns the actions that seal one clear-text part (such as the environment) of a service and
   * its tasks. Other parts may need further calls. @throws NOT_MANAGER
   */
  sealingActions(service: Service): readonly Action[] {
    const tasks = this.#components.store.find('tasks', 'serviceId', service.id)
    const templatesByLocation = new Map([
      ['spec', service.spec.TaskTemplate],
      ['previousSpec', service.previousSpec?.TaskTemplate],
      ...tasks.map(({ id, spec }): [string, TaskSpec] => [id, spec]),
    ])
    const templates = [...templatesByLocation.values()].filter(
      (candidate) => candidate !== undefined,
    )
    const part = FORMERLY_CLEAR_PARTS.find((candidate) =>
      templates.some((template) => isInClearText(candidate, template.ContainerSpec)),
    )
    if (part === undefined) return []
    const boxes: { readonly place: string; readonly box: string }[] = []
    const byPlaintext = new Map<string, { readonly key: NewKey; readonly box: string }>()
    const taskKeys: Record<string, string> = {}
    for (const [place, template] of templatesByLocation) {
      const plain = template && part.read(template.ContainerSpec)
      if (!plain || plain.length === 0) continue
      const text = JSON.stringify(plain)
      const { key, box } = byPlaintext.get(text) ?? this.#sealWithNewKey(part, plain)
      if (!byPlaintext.has(text)) boxes.push({ place, box })
      byPlaintext.set(text, { key, box })
      const nodeId = tasks.find((task) => task.id === place)?.nodeId ?? ''
      const taskKey = nodeId === '' ? undefined : this.#keyForNode(key, nodeId)
      if (taskKey !== undefined) taskKeys[place] = taskKey
    }
    const { id, meta } = service
    const at = { service: id, version: meta.version, part: part.sealed }
    const sealing: Action = { type: 'seal', ...at, boxes, taskKeys }
    return [...[...byPlaintext.values()].map(({ key }) => this.#storeKeyAction(key)), sealing]
  }

  /** Returns the action that reseals a key under the current data key. @throws NOT_MANAGER */
  resealKey(row: SealedKey): Action {
    const { store, keys } = this.#components
    const key = keys.unsealKey(store, KEY_PURPOSE, row)
    if (key === undefined) {
      throw new SwarmError('STORAGE_CORRUPT', `key ${row.id} is sealed under an unknown data key`)
    }
    const object = { id: row.id, ...keys.sealKey(store, KEY_PURPOSE, key) }
    return { type: 'update', table: 'keys', object, version: row.meta.version }
  }

  #sealWithNewKey(
    part: SealedPart,
    secret: Plaintext,
  ): { readonly key: NewKey; readonly box: string } {
    const key = this.#newKey()
    return { key, box: this.#seal(part, key, secret) }
  }

  /** Encrypts `secret` with the given key. */
  #seal({ purpose }: SealedPart, { id, key }: NewKey, secret: Plaintext): string {
    // Compression offsets the 33% overhead of base64, so a spec that fitted in a log entry still
    // fits.
    const plain = deflateRawSync(JSON.stringify(secret))
    const box = seal(this.#components, key, purpose, plain)
    return `${id}.${Buffer.from(box).toString('base64')}`
  }

  #storeKeyAction({ id, key }: NewKey): Action {
    const { store, keys } = this.#components
    const object = { id, ...keys.sealKey(store, KEY_PURPOSE, key) }
    return { type: 'create', table: 'keys', object }
  }

  #newKey(): NewKey {
    const { random } = this.#components
    return { id: newIdentifier(random), key: newDataKey(random) }
  }

  /** Adds the missing keys to a task that is assigned to a node. */
  #withKeys(task: Draft<Task>): Draft<Task> {
    if (task.nodeId === '') return task
    const grants = SEALED_PARTS.flatMap(({ sealed, taskKey }) => {
      const box = task.spec.ContainerSpec[sealed]
      if (box === undefined || task[taskKey] !== undefined) return []
      const grant = this.grant(keyIdOf(box), task.nodeId)
      return grant === undefined ? [] : [[taskKey, grant] as const]
    })
    const secretKeys = this.#missingSecretKeys(task)
    if (grants.length === 0 && secretKeys.length === 0) return task
    return {
      ...task,
      ...Object.fromEntries(grants),
      ...(secretKeys.length === 0
        ? {}
        : { secretKeys: { ...task.secretKeys, ...Object.fromEntries(secretKeys) } }),
    }
  }

  /** Returns the secret keys that a task is missing. */
  #missingSecretKeys(task: Draft<Task>): readonly (readonly [string, string])[] {
    return secretsWithoutKeys(task).flatMap((id) => {
      const secret = this.#components.store.get('secrets', id)
      const grant = secret === undefined ? undefined : this.grant(secret.keyId, task.nodeId)
      return grant === undefined ? [] : [[id, grant] as const]
    })
  }

  /** Encrypts a key for a node. Returns undefined if the key or the node is unknown. */
  grant(keyId: string, nodeId: string): string | undefined {
    const name = `${keyId} ${nodeId}`
    const existing = this.#grants.get(name)
    if (existing !== undefined) return existing
    const key = this.#grantedKey?.id === keyId ? this.#grantedKey.key : this.#findKey(keyId)
    if (key === undefined) return undefined
    this.#grantedKey = { id: keyId, key }
    const grant = this.#keyForNode(this.#grantedKey, nodeId)
    if (grant === undefined) return undefined
    if (this.#grants.size >= GRANTS_MAX) this.#grants.clear()
    this.#grants.set(name, grant)
    return grant
  }

  #keyForNode({ key }: NewKey, nodeId: string): string | undefined {
    const node = this.#components.store.get('nodes', nodeId)
    if (node === undefined) return undefined
    this.#nodeSealer ??= new NodeSealer(this.#components)
    const box = this.#nodeSealer.seal(node.peerId, TASK_PURPOSE, key)
    return Buffer.from(box).toString('base64')
  }
}

function isEmpty(secret: Plaintext): boolean {
  return secret.length === 0
}

/** Replaces a part with its ciphertext. Without a ciphertext, the clear text is kept. */
function withCiphertext(
  part: SealedPart,
  container: ContainerSpec,
  box: string | undefined,
): ContainerSpec {
  const { [part.sealed]: _supplied, ...rest } = container
  if (box === undefined) return rest
  return { ...part.without(rest), [part.sealed]: box }
}

/** Returns the service's current and previous task templates. */
export function templatesOf({ spec, previousSpec }: Service): readonly TaskSpec[] {
  return [spec, ...(previousSpec === undefined ? [] : [previousSpec])].map(
    ({ TaskTemplate }) => TaskTemplate,
  )
}

/** Returns the IDs of the keys that decrypt a template's sealed parts. */
export function keyIdsOf({ ContainerSpec: container }: TaskSpec): readonly string[] {
  return SEALED_PARTS.flatMap(({ sealed }) => container[sealed] ?? []).map(keyIdOf)
}

/** The tables whose objects are {@link SealedContent}. */
export const CONTENT_TABLES = ['secrets', 'webhooks', 'deploymentData', ...CHANNEL_TABLES] as const

export function hasSealedContent(table: TableName): boolean {
  return CONTENT_TABLES.some((name) => name === table)
}

type ContentWrite = Extract<Action, { object: SealedContent }>

function writesContent(action: Extract<Action, { object: object }>): action is ContentWrite {
  return hasSealedContent(action.table)
}
