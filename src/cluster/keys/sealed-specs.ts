/**
 * Specs of services hold passwords, and every node has the whole log. So no environment, no account
 * at a registry and no options of volumes stand there in clear text:
 *
 *   API ──Env──► sealed(actions) ──► log and replicas: ContainerSpec.SealedEnv
 *                                      ├─ its key in the table of keys, for managers
 *                                      └─ its key in each task, for the task's node alone
 *
 * The content of a secret (`tables/secrets.ts`) goes the same way, and its key into each task that
 * names it. The nodes of tasks open all that by `task-secrets.ts`.
 *
 * Sealing is a part of proposing and opening a part of reading, so nothing between knows of it.
 * What stays the same stays the same box: tasks are replaced only when a spec changed.
 */
import { isDeepStrictEqual } from 'node:util'
import { deflateRawSync } from 'node:zlib'
import { SwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import { sealForNode } from '../../identity/node-encryption.ts'
import { newDataKey, unseal, seal } from '../../identity/sealing.ts'
import { features } from '../../store/features.ts'
import { ONCE_CLEAR, PARTS, isClear } from '../../store/specs/sealed-parts.ts'
import type { Part, Plain } from '../../store/specs/sealed-parts.ts'
import type { ContainerSpec, ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { SealedKey } from '../../store/tables/keys.ts'
import { noDataKey } from '../../store/tables/manager-keys.ts'
import { CONTENT } from '../../store/tables/secrets.ts'
import type { Secret } from '../../store/tables/secrets.ts'
import type { Service } from '../../store/tables/services.ts'
import { missingSecrets } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Action, Draft } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { ClusterKeys } from './cluster-keys.ts'
import { SECRET_PURPOSE, TASK_PURPOSE, keyIdOf, openBox } from './task-secrets.ts'

/** Keys for nodes that are remembered; then all are forgotten, and made anew when needed. */
const GRANTS_MAX = 10_000

const KEY_PURPOSE = 'skein key'

interface Components {
  readonly store: StoreView
  readonly keys: Pick<ClusterKeys, 'dataKey' | 'sealKey' | 'openKey'>
  readonly random: Random
}

/** A box with its key, before the key is in the store. */
interface NewKey {
  readonly id: string
  readonly key: Uint8Array
}

/** The specs of one swarm, as a manager handles them. */
export class SealedSpecs {
  readonly #components: Components
  /** Key id and node id → the key for that node: tasks of a service share one. */
  readonly #grants = new Map<string, string>()
  /** What was opened of an object of the store; those never change. */
  readonly #opened = new WeakMap<TaskSpec, TaskSpec>()

  constructor(components: Components) {
    this.#components = components
  }

  /**
   * `actions` as they may stand in the log, with what they need besides.
   * @throws NOT_MANAGER or UNAVAILABLE when this node does not hold the data key
   */
  sealed(actions: readonly Action[]): readonly Action[] {
    if (!features(this.#components.store).sealedSpecs) return actions
    return actions.flatMap((action): readonly Action[] => {
      if (action.type !== 'create' && action.type !== 'update') return [action]
      if (action.table === 'tasks') return [{ ...action, object: this.#withKeys(action.object) }]
      if (action.table === 'secrets') {
        const { object, added } = this.#sealedSecret(action.object)
        return [{ ...action, object }, ...added]
      }
      if (action.table !== 'services') return [action]
      const { spec, added } = this.#sealedSpec(action.object)
      return [{ ...action, object: { ...action.object, spec } }, ...added]
    })
  }

  /** The service in clear text, as far as this node may know it. */
  openedService(service: Service): Service {
    const { spec, previousSpec } = service
    const opened = this.#openedSpec(spec)
    const previous = previousSpec === undefined ? undefined : this.#openedSpec(previousSpec)
    if (opened === spec && previous === previousSpec) return service
    return {
      ...service,
      spec: opened,
      ...(previous === undefined ? {} : { previousSpec: previous }),
    }
  }

  /** As {@link openedService}. */
  openedTask(task: Task): Task {
    const spec = this.#openedTemplate(task.spec)
    return spec === task.spec ? task : { ...task, spec }
  }

  /** With its content, opened when it is read; without one where this node may not know it. */
  openedSecret(secret: Secret): Secret {
    const content = (): Uint8Array | undefined => {
      const key = this.#keyOf(secret.keyId)
      return key === undefined ? undefined : unseal(key, SECRET_PURPOSE, secret.box)
    }
    return {
      ...secret,
      get [CONTENT]() {
        return content()
      },
    }
  }

  #openedSpec(spec: ServiceSpec): ServiceSpec {
    const TaskTemplate = this.#openedTemplate(spec.TaskTemplate)
    return TaskTemplate === spec.TaskTemplate ? spec : { ...spec, TaskTemplate }
  }

  #openedTemplate(template: TaskSpec): TaskSpec {
    const parts = PARTS.filter(({ sealed }) => template.ContainerSpec[sealed] !== undefined)
    if (parts.length === 0) return template
    const known = this.#opened.get(template)
    if (known !== undefined) return known
    let ContainerSpec = template.ContainerSpec
    let isWhole = true
    for (const part of parts) {
      const { [part.sealed]: box = '', ...rest } = ContainerSpec
      const secret = this.#open(part, box)
      ContainerSpec = secret === undefined ? rest : part.with(rest, secret)
      isWhole &&= secret !== undefined
    }
    const opened = { ...template, ContainerSpec }
    // A key that is on its way here makes a difference soon.
    if (isWhole) this.#opened.set(template, opened)
    return opened
  }

  /** Undefined when this node may not know it. */
  #open(part: Part, sealed: string): Plain | undefined {
    const key = this.#keyOf(keyIdOf(sealed))
    return key === undefined ? undefined : openBox(part, sealed, key)
  }

  #keyOf(id: string): Uint8Array | undefined {
    const { store, keys } = this.#components
    const row = store.get('keys', id)
    return row === undefined ? undefined : keys.openKey(store, KEY_PURPOSE, row)
  }

  /** The spec without clear text, and the actions that store new keys. */
  #sealedSpec(draft: Draft<Service>): {
    readonly spec: ServiceSpec
    readonly added: readonly Action[]
  } {
    const stored = this.#components.store.get('services', draft.id)
    const before = [stored?.spec, stored?.previousSpec].flatMap((spec) => {
      return spec?.TaskTemplate.ContainerSpec ?? []
    })
    const added: Action[] = []
    let { ContainerSpec } = draft.spec.TaskTemplate
    for (const part of PARTS) {
      const known = before.flatMap((container) => container[part.sealed] ?? [])
      const { box, key } = this.#boxOf(part, ContainerSpec, known)
      ContainerSpec = withBox(part, ContainerSpec, box)
      if (key !== undefined) added.push(this.#stored(key))
    }
    const TaskTemplate = { ...draft.spec.TaskTemplate, ContainerSpec }
    return { spec: { ...draft.spec, TaskTemplate }, added }
  }

  /** One that exists keeps its box. */
  #sealedSecret({ [CONTENT]: content, ...secret }: Draft<Secret>): {
    readonly object: Draft<Secret>
    readonly added: readonly Action[]
  } {
    if (content === undefined || secret.keyId !== '') return { object: secret, added: [] }
    const key = this.#newKey()
    const box = seal(this.#components, key.key, SECRET_PURPOSE, content)
    return { object: { ...secret, keyId: key.id, box }, added: [this.#stored(key)] }
  }

  /** The box of a part, if it has one, and its key if that is new. `known` are the service's. */
  #boxOf(
    part: Part,
    container: ContainerSpec,
    known: readonly string[],
  ): { readonly box?: string | undefined; readonly key?: NewKey } {
    const { [part.sealed]: given } = container
    const secret = part.read(container) ?? ''
    if (isNothing(secret)) {
      const { store, keys } = this.#components
      // Without the key, this node read the spec without that part and would now erase it.
      const mayErase = given === undefined && known.length > 0
      if (mayErase && keys.dataKey(store) === undefined) throw noDataKey()
      // Only the control plane writes a service with what the store has of it.
      return { box: known.find((box) => box === given) }
    }
    const same = known.find((box) => isDeepStrictEqual(this.#open(part, box), secret))
    if (same !== undefined) return { box: same }
    return this.#newBox(part, secret)
  }

  /**
   * The actions that seal a part which a service and its tasks have in clear text; there may be
   * another one after it. @throws NOT_MANAGER
   */
  sealingOf(service: Service): readonly Action[] {
    const tasks = this.#components.store.find('tasks', 'serviceId', service.id)
    const places = new Map([
      ['spec', service.spec.TaskTemplate],
      ['previousSpec', service.previousSpec?.TaskTemplate],
      ...tasks.map(({ id, spec }): [string, TaskSpec] => [id, spec]),
    ])
    const templates = [...places.values()].filter((one) => one !== undefined)
    const part = ONCE_CLEAR.find((one) => templates.some((it) => isClear(one, it.ContainerSpec)))
    if (part === undefined) return []
    const boxes: { readonly place: string; readonly box: string }[] = []
    const made = new Map<string, { readonly key: NewKey; readonly box: string }>()
    const taskKeys: Record<string, string> = {}
    for (const [place, template] of places) {
      const plain = template && part.read(template.ContainerSpec)
      if (!plain || plain.length === 0) continue
      const text = JSON.stringify(plain)
      const { key, box } = made.get(text) ?? this.#newBox(part, plain)
      if (!made.has(text)) boxes.push({ place, box })
      made.set(text, { key, box })
      const nodeId = tasks.find((task) => task.id === place)?.nodeId ?? ''
      const taskKey = nodeId === '' ? undefined : this.#keyForNode(key, nodeId)
      if (taskKey !== undefined) taskKeys[place] = taskKey
    }
    const { id, meta } = service
    const at = { service: id, version: meta.version, part: part.sealed }
    const sealing: Action = { type: 'seal', ...at, boxes, taskKeys }
    return [...[...made.values()].map(({ key }) => this.#stored(key)), sealing]
  }

  /** The action that puts a key under the data key in force. @throws NOT_MANAGER */
  resealedKey(row: SealedKey): Action {
    const { store, keys } = this.#components
    const key = keys.openKey(store, KEY_PURPOSE, row)
    if (key === undefined) {
      throw new SwarmError('STORAGE_CORRUPT', `key ${row.id}: is under an unknown data key`)
    }
    const object = { id: row.id, ...keys.sealKey(store, KEY_PURPOSE, key) }
    return { type: 'update', table: 'keys', object, version: row.meta.version }
  }

  #newBox(part: Part, secret: Plain): { readonly key: NewKey; readonly box: string } {
    const key = this.#newKey()
    return { key, box: this.#seal(part, key, secret) }
  }

  /** The box of `secret` under a new key. */
  #seal({ purpose }: Part, { id, key }: NewKey, secret: Plain): string {
    // Compressed, since base64 takes a third more: what fitted into an entry of the log still does.
    const plain = deflateRawSync(JSON.stringify(secret))
    const box = seal(this.#components, key, purpose, plain)
    return `${id}.${Buffer.from(box).toString('base64')}`
  }

  #stored({ id, key }: NewKey): Action {
    const { store, keys } = this.#components
    const object = { id, ...keys.sealKey(store, KEY_PURPOSE, key) }
    return { type: 'create', table: 'keys', object }
  }

  #newKey(): NewKey {
    const { random } = this.#components
    return { id: newIdentifier(random), key: newDataKey(random) }
  }

  /** A task that has a node gets the keys for it. */
  #withKeys(task: Draft<Task>): Draft<Task> {
    if (task.nodeId === '') return task
    const grants = PARTS.flatMap(({ sealed, taskKey }) => {
      const box = task.spec.ContainerSpec[sealed]
      if (box === undefined || task[taskKey] !== undefined) return []
      const grant = this.#grant(keyIdOf(box), task.nodeId)
      return grant === undefined ? [] : [[taskKey, grant] as const]
    })
    const secretKeys = this.#secretKeys(task)
    return {
      ...task,
      ...Object.fromEntries(grants),
      ...(secretKeys.length === 0
        ? {}
        : { secretKeys: { ...task.secretKeys, ...Object.fromEntries(secretKeys) } }),
    }
  }

  /** Those of its secrets that a task lacks. */
  #secretKeys(task: Draft<Task>): readonly (readonly [string, string])[] {
    return missingSecrets(task).flatMap((id) => {
      const secret = this.#components.store.get('secrets', id)
      const grant = secret === undefined ? undefined : this.#grant(secret.keyId, task.nodeId)
      return grant === undefined ? [] : [[id, grant] as const]
    })
  }

  #grant(keyId: string, nodeId: string): string | undefined {
    const name = `${keyId} ${nodeId}`
    const known = this.#grants.get(name)
    if (known !== undefined) return known
    const key = this.#keyOf(keyId)
    const grant = key === undefined ? undefined : this.#keyForNode({ id: keyId, key }, nodeId)
    if (grant === undefined) return undefined
    if (this.#grants.size >= GRANTS_MAX) this.#grants.clear()
    this.#grants.set(name, grant)
    return grant
  }

  #keyForNode({ key }: NewKey, nodeId: string): string | undefined {
    const node = this.#components.store.get('nodes', nodeId)
    if (node === undefined) return undefined
    const box = sealForNode(this.#components, node.peerId, TASK_PURPOSE, key)
    return Buffer.from(box).toString('base64')
  }
}

function isNothing(secret: Plain): boolean {
  return secret.length === 0
}

/** The container's spec with a part sealed; without a box, with what stands there in clear text. */
function withBox(part: Part, container: ContainerSpec, box: string | undefined): ContainerSpec {
  const { [part.sealed]: _given, ...open } = container
  if (box === undefined) return open
  return { ...part.without(open), [part.sealed]: box }
}

/** The templates that a service has. */
export function templatesOf({ spec, previousSpec }: Service): readonly TaskSpec[] {
  return [spec, ...(previousSpec === undefined ? [] : [previousSpec])].map(
    ({ TaskTemplate }) => TaskTemplate,
  )
}

/** The ids of the keys that open what is sealed in a template. */
export function keyIdsOf({ ContainerSpec: container }: TaskSpec): readonly string[] {
  return PARTS.flatMap(({ sealed }) => container[sealed] ?? []).map(keyIdOf)
}
