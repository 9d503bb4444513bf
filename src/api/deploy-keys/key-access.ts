/**
 * Applies the fixed profile to one request of a deploy key. Changes to the store are judged as the
 * actions that are about to be proposed, so it does not matter how a handler arrived at them.
 */
import { nounOf, type FileTable } from '../../control/commands/secret-commands.ts'
import type { ApiRequest, KeyLimits } from '../../http/request.ts'
import { repositoryName } from '../../policy/deploy-keys/grants.ts'
import { imageOwner, imageUseExcesses, recordedOwner } from '../../policy/deploy-keys/key-images.ts'
import { isOwnVolumeName, mayBeSameVolume } from '../../policy/deploy-keys/key-mounts.ts'
import { optionsOf, usesVolume, volumeMounts } from '../../policy/deploy-keys/key-mounts.ts'
import { KeyScope, type Excess } from '../../policy/deploy-keys/key-scope.ts'
import { isBackupSecret, isOwnServiceName } from '../../policy/deploy-keys/profile.ts'
import { isPlainNetwork, serviceExcesses } from '../../policy/deploy-keys/profile.ts'
import { serviceWorkload, type Violation } from '../../policy/workload.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import type { NetworkSpec, SecretSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { DEPLOYMENT_TABLES } from '../../store/tables/deployments.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import { onBehalfOf, putAction, type Action } from '../../store/transactions/transaction.ts'
import { managerContext, requireManager } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import type { VolumeListJson } from '../volumes/location-json.ts'

/** The number of image repositories that one key can bring into being. */
const REPOSITORIES_MAX = 200

/** The steps of a dry run share their signal, and ask the nodes only once. */
const inventories = new WeakMap<AbortSignal, Promise<VolumeListJson>>()

/** All methods throw PERMISSION_DENIED to refuse the request. */
export class KeyAccess implements KeyLimits {
  #scope: { readonly index: number; readonly value: KeyScope } | undefined
  readonly #components: ApiComponents
  readonly #request: ApiRequest
  readonly #keyId: string

  constructor(components: ApiComponents, request: ApiRequest, keyId: string) {
    this.#components = components
    this.#request = request
    this.#keyId = keyId
  }

  /** The key may be changed or revoked during a long request. */
  get scope(): KeyScope {
    const { store } = requireManager(this.#components)
    if (this.#scope?.index !== store.index)
      this.#scope = { index: store.index, value: KeyScope.of(store, this.#keyId) }
    return this.#scope.value
  }

  async admitActions(actions: readonly Action[]): Promise<void> {
    for (const action of actions) await this.#admitAction(action)
  }

  async #admitAction(action: Action): Promise<void> {
    if (!('table' in action)) throw this.scope.denial('make this change')
    // The routes for deployments have checked the stack, and the leader checks each step.
    if (DEPLOYMENT_TABLES.has(action.table)) return
    this.#assertOwnObject(action)
    if (action.type === 'remove') return
    if (action.table === 'services') return await this.admitService(action.object.spec)
    if (action.type === 'update') return
    if (action.table === 'networks') this.#admitNewNetwork(action.object.spec)
    else if (isFileAction(action)) this.#admitNewFile(action.table, action.object.spec)
  }

  admitImageUse(reference: string, field = 'image'): void {
    this.scope.assertGranted(`use ${reference}`, imageUseExcesses(this.scope, reference, field))
  }

  mayUseImage(reference: string): boolean {
    return this.scope.refused(imageUseExcesses(this.scope, reference, '')).length === 0
  }

  async claimImages(references: readonly string[]): Promise<void> {
    const { scope } = this
    const claims: Record<string, string> = {}
    for (const name of references.map((reference) => repositoryName(reference) ?? reference)) {
      if (scope.isGranted(`build=${name}`)) continue
      const stack = imageOwner(scope, name)
      if (stack === undefined) throw scope.denial(`store images as ${name}`, [`build=${name}`])
      if (recordedOwner(scope, name) === undefined) claims[name] = stack
    }
    if (Object.keys(claims).length > 0) await this.#record(claims)
  }

  async #record(claims: Readonly<Record<string, string>>): Promise<void> {
    const { store, proposer, nodeId } = managerContext(this.#components)
    await proposeContended(onBehalfOf(proposer, this.#request.requester, nodeId), () => {
      const { key } = KeyScope.of(store, this.#keyId)
      const imageOwners = { ...key.imageOwners, ...claims }
      if (Object.keys(imageOwners).length > REPOSITORIES_MAX) {
        const grants = Object.keys(claims).map((name) => `build=${name}`)
        throw this.scope.denial(`create more than ${REPOSITORIES_MAX} image repositories`, grants)
      }
      return [putAction('deployKeys', { ...key, imageOwners }, key)]
    })
  }

  /** An object must be in one of the key's stacks both before and after the action. */
  #assertOwnObject(action: Extract<Action, { table: string }>): void {
    const { scope } = this
    const id = action.type === 'remove' ? action.id : action.object.id
    const before = specOf(scope.store.get(action.table, id))
    const after = action.type === 'remove' ? before : specOf(action.object)
    const isStackTable =
      action.table === 'services' || action.table === 'networks' || isFileAction(action)
    if (isStackTable && scope.owns(after) && scope.owns(before ?? after)) return
    const subject = `${action.table.slice(0, -1)} ${after?.Name ?? id}`
    throw scope.denial(`change ${subject}, which is not in its stacks`)
  }

  async admitService(spec: ServiceSpec): Promise<void> {
    const { scope } = this
    if (!scope.owns(spec))
      throw scope.denial(`deploy service ${spec.Name}, which is not in its stacks`)
    if (!isOwnServiceName(scope, spec.Name)) throw this.#nameDenial('service', spec)
    const excesses = scope.refused([
      ...serviceExcesses(scope, spec),
      ...(await this.#takenVolumes(spec)),
    ])
    const violations = excesses.map(({ field, subject }): Violation => {
      return { rule: 'deploy-key', mode: 'enforce', field, reason: `${subject} is not allowed` }
    })
    const { requester } = this.#request
    this.#components.refusals?.record({ workload: serviceWorkload(spec), violations, requester })
    scope.assertGranted(`deploy service ${spec.Name}`, excesses)
  }

  /** Only the nodes know the volumes that no service uses, and the stack recorded in each. */
  async #takenVolumes(spec: ServiceSpec): Promise<Excess[]> {
    const { scope } = this
    const mounts = volumeMounts(spec).filter((mount) => {
      const { Source: name = '' } = mount
      const isUnchecked = !scope.isGranted(`volume=${name}`) && !usesVolume(scope, mount)
      return isUnchecked && isOwnVolumeName(scope, name)
    })
    if (mounts.length === 0) return []
    const { Volumes: volumes, Warnings: silences } = await this.#inventory()
    return mounts.flatMap((mount) => {
      const { Source: name = '' } = mount
      const existing = volumes.filter((each) => mayBeSameVolume(name, each.Name))
      const foreign = existing.find((each) => !scope.owns(each))
      // A mount without options accepts those of the volume, which may bind a path of the node.
      const isPlain = Object.keys(optionsOf(mount)).length === 0
      const external = existing.find(({ HasOptions }) => isPlain && HasOptions)
      const reason =
        (foreign && `it exists on ${foreign.Node}, outside the key's stacks`) ??
        (external && `it exists on ${external.Node} with driver options`) ??
        silences[0]
      const subject = `the new volume ${name} (${reason})`
      return reason === undefined ? [] : { field: 'Mounts', subject, grants: [`volume=${name}`] }
    })
  }

  async #inventory(): Promise<VolumeListJson> {
    const { listSwarmVolumes } = await import('../volumes/swarm-volumes.ts')
    const request = { ...this.#request, query: new URLSearchParams() }
    const inventory = inventories.get(request.signal) ?? listSwarmVolumes(this.#components, request)
    inventories.set(request.signal, inventory)
    return await inventory
  }

  #admitNewNetwork(spec: NetworkSpec): void {
    this.#assertNewName('network', spec)
    if (isPlainNetwork(spec)) return
    throw this.scope.denial(
      `create network ${spec.Name} with a driver, a subnet or options; remove them, or have an ` +
        'administrator deploy the stack once',
    )
  }

  /** A rotation also creates an object, under the name of the one that it replaces. */
  #admitNewFile(table: FileTable, spec: SecretSpec): void {
    const { scope } = this
    if (table === 'secrets' && isBackupSecret(scope, spec.Name)) {
      const advice = 'declare it as external, and have an administrator set it'
      throw scope.denial(`set secret ${spec.Name}, which says where backups go; ${advice}`)
    }
    const [current] = scope.store.find(table, 'name', spec.Name)
    if (!scope.owns(current?.spec)) this.#assertNewName(nounOf(table), spec)
  }

  #assertNewName(kind: string, spec: SecretSpec): void {
    const grant = `${kind}=${spec.Name}`
    if (this.scope.stackForName(spec.Name) === undefined && !this.scope.isGranted(grant))
      throw this.#nameDenial(kind, spec, [grant])
  }

  #nameDenial(kind: string, { Name, Labels }: SecretSpec, grants: string[] = []): Error {
    const reason = `the name is not reserved for stack ${Labels?.[STACK_LABEL]}`
    return this.scope.denial(`create ${kind} ${Name}, because ${reason}`, grants)
  }
}

function isFileAction<T extends { table: string }>(action: T): action is T & { table: FileTable } {
  return action.table === 'secrets' || action.table === 'configs'
}

function specOf(object: object | undefined): Partial<SecretSpec> | undefined {
  return (object as { readonly spec?: Partial<SecretSpec> } | undefined)?.spec
}
