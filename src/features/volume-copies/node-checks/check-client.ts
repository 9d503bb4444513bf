/**
 * A manager's side of the checks. A worker is served only the images that the store assigns to it,
 * so a node that lacks the image is assigned a copy while the check lasts. An older release
 * cannot be asked, but it does fetch such a copy, and the manager applies the policy in its place.
 */
import { SwarmError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/log.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import { sourceOfSlot } from '../../../control/state/slot-spec.ts'
import type { NodeChecks, TaskQuery, VolumeUse } from '../../../control/transfers/interfaces.ts'
import type { Images } from '../../../image/interfaces.ts'
import { admissionRules } from '../../../policy/admission/admitted-file.ts'
import { foreseenRefusal } from '../../../policy/admission/foreseen-refusal.ts'
import { ruleFor } from '../../../policy/admission/rules.ts'
import { checkSignature } from '../../../policy/admission/signatures.ts'
import { fieldName } from '../../../policy/admission/task-traits.ts'
import { taskWorkload, type Violation } from '../../../policy/workload.ts'
import { featuresAt } from '../../../store/features.ts'
import { imageCopyId } from '../../../store/tables/image-copies.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import {
  type CheckRequest,
  verdictAnswer,
  volumeUseAnswer,
  trialTask,
  type Verdict,
} from './check-messages.ts'
import { parseBody } from '../../../base/mesh-method.ts'

interface Components {
  readonly member: SwarmMember
  readonly images: Images
  readonly log: Logger
  /** Sends a request to the `CheckServer` of any node, including this one. */
  readonly ask: (nodeId: string, body: CheckRequest, signal: AbortSignal) => Promise<unknown>
}

type Options = Parameters<NodeChecks['rejection']>[1]

export class CheckClient implements NodeChecks {
  readonly #components: Components

  constructor(components: Components) {
    this.#components = components
  }

  async rejection(query: TaskQuery, { signal }: Options): Promise<string | undefined> {
    const { store, context } = this.#components.member
    const service = store.get('services', query.serviceId)
    if (service === undefined) throw new SwarmError('ABORTED', 'the service has been removed')
    const task = trialTask(sourceOfSlot(store, service, query.slot), query)
    if (this.#isTooOld(task.nodeId)) {
      const refusal = foreseenRefusal(context.store, task, await this.#checkSignature(task, signal))
      return refusal ?? (await this.#withImageCopy(task, (id) => this.#fetchError(id, signal)))
    }
    let verdict = await this.#judge(task, { mayFetch: false, signal })
    if (verdict.type === 'lacks-image')
      verdict = await this.#withImageCopy(task, () => this.#judge(task, { mayFetch: true, signal }))
    if (verdict.type === 'accepted') return undefined
    return verdict.type === 'rejected' ? verdict.reason : 'it does not have the image'
  }

  async volumeUse(
    nodeId: string,
    names: readonly string[],
    { signal }: Options,
  ): Promise<VolumeUse | undefined> {
    if (this.#isTooOld(nodeId)) return undefined
    const answer = await this.#components.ask(nodeId, { type: 'volumes', names }, signal)
    return parseBody(volumeUseAnswer, answer, 'check: the answer')
  }

  /** A missing handler does not prove an older release, because the node may still be starting. */
  #isTooOld(nodeId: string): boolean {
    const format = this.#components.member.mesh.peer(nodeId)?.format
    return format !== undefined && !featuresAt(format).nodeChecks
  }

  async #judge(
    task: Task,
    { mayFetch, signal }: Options & { readonly mayFetch: boolean },
  ): Promise<Verdict> {
    const { member, ask } = this.#components
    const { serviceId, specVersion, slot, nodeId } = task
    const [action] = member.sealedSpecs.sealed([{ type: 'create', table: 'tasks', object: task }])
    const { accountKey, optionsKey } =
      action?.type === 'create' && action.table === 'tasks' ? action.object : task
    const keys = withoutUndefined({ accountKey, optionsKey })
    const request = { index: member.store.index, serviceId, specVersion, slot, keys, mayFetch }
    const answer = await ask(nodeId, { type: 'task', ...request }, signal)
    return parseBody(verdictAnswer, answer, 'check: the answer')
  }

  /** The node keeps the image afterwards, as it does with the image of any existing service. */
  async #withImageCopy<T>({ nodeId, spec }: Task, work: (id: string) => Promise<T>): Promise<T> {
    const { store, proposer } = this.#components.member
    const { Image: image } = spec.ContainerSpec
    const id = imageCopyId(nodeId, image)
    if (store.get('imageCopies', id) !== undefined) return await work(id)
    const object = { id, nodeId, image, state: 'wanted', message: '' } as const
    const { index } = await proposer.propose([{ type: 'create', table: 'imageCopies', object }])
    try {
      await store.waitForIndex(index)
      return await work(id)
    } finally {
      await this.#withdrawCopy(id)
    }
  }

  /** A copy that remains is harmless, and the leader removes it with its service. */
  async #withdrawCopy(id: string): Promise<void> {
    const { member, log } = this.#components
    const copy = member.store.get('imageCopies', id)
    if (copy === undefined || copy.keptUntil !== undefined) return
    try {
      await member.proposer.propose([{ type: 'remove', table: 'imageCopies', id }])
    } catch (error) {
      log.warn({ err: error, image: copy.image }, 'could not withdraw an image copy')
    }
  }

  /** Waits for the node's report on an image copy, and returns its error, if any. */
  async #fetchError(id: string, signal: AbortSignal): Promise<string | undefined> {
    const { store } = this.#components.member
    for (;;) {
      const copy = store.get('imageCopies', id)
      if (copy === undefined) throw new SwarmError('ABORTED', 'the image is no longer needed')
      if (copy.state === 'present') return undefined
      if (copy.message !== '') return copy.message
      await store.waitForIndex(store.index + 1, { signal })
    }
  }

  async #checkSignature(task: Task, signal: AbortSignal): Promise<readonly Violation[]> {
    const { images, member } = this.#components
    const { store } = member
    const rule = ruleFor(admissionRules(store) ?? {}, 'signatures', taskWorkload(store, task))
    if (rule === undefined) return []
    const setting = {
      field: fieldName('service', 'image'),
      reference: task.spec.ContainerSpec.Image,
    }
    const options = { acceptsSuperseded: true, isRepeated: true, signal }
    return (await checkSignature({ store, images }, rule, setting, options)).violations
  }
}
