/**
 * Sends a message to its webhook. Often only some managers have an uplink, so a manager that cannot
 * reach the receiver asks the others to post the message. They read the URL from their own replica.
 */
import { defined } from '../../base/assert.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { currentCluster } from '../../cluster/keys/cluster-keys.ts'
import { webhookUrl } from '../../control/commands/webhook-commands.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import type { StoreView } from '../../store/view.ts'
import type { Message } from './message.ts'
import { HttpStatusError, requestedDelayMs, type ErrorResponse } from './http-status-error.ts'
import { POST_TIMEOUT_MS, type WebhookClient } from './webhook-client.ts'
import { POST_METHOD } from './methods.ts'

const RELAY_TIMEOUT_MS = POST_TIMEOUT_MS + 5_000

export interface PostRequest {
  readonly webhookId: string
  readonly message: Message
}

interface Components {
  readonly nodeId: string
  /** The decrypted store. */
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'request' | 'peer'>
  readonly client: Pick<WebhookClient, 'post'>
}

export class MessageSender {
  readonly #components: Components
  /** The manager that delivered each webhook's last message. It is tried first until it fails. */
  readonly #lastManagerIds = new Map<string, string>()

  constructor(components: Components) {
    this.#components = components
  }

  /**
   * Resolves to the ID of the manager that delivered the message.
   * @throws HttpStatusError if any manager got a response, otherwise this node's own error
   */
  async send(request: PostRequest, signal: AbortSignal): Promise<string> {
    const { nodeId, store } = this.#components
    const candidates = this.#candidates(request.webhookId)
    for (const id of this.#lastManagerIds.keys()) {
      if (id === request.webhookId || !store.get('webhooks', id)) this.#lastManagerIds.delete(id)
    }
    const failures: SwarmError[] = []
    for (const managerId of candidates) {
      try {
        if (managerId === nodeId) await this.#post(request, signal)
        else await this.#postThrough(managerId, request, signal)
        this.#lastManagerIds.set(request.webhookId, managerId)
        return managerId
      } catch (error) {
        const isFinal = signal.aborted || (error instanceof HttpStatusError && error.isFinal)
        if (isFinal || !isSwarmError(error)) throw error
        if (managerId === nodeId) failures.unshift(error)
        else failures.push(error)
      }
    }
    throw (
      failures.find((error) => requestedDelayMs(error) > 0) ??
      failures.find((error) => error instanceof HttpStatusError) ??
      defined(failures[0], "this node's attempt")
    )
  }

  /**
   * Posts a message for another manager. An error response is returned instead of thrown, because
   * the mesh does not preserve an error's fields.
   */
  async relay(request: PostRequest, signal: AbortSignal): Promise<ErrorResponse | undefined> {
    try {
      await this.#post(request, signal)
      return undefined
    } catch (error) {
      if (error instanceof HttpStatusError) return error.response
      throw error
    }
  }

  async #postThrough(managerId: string, request: PostRequest, signal: AbortSignal): Promise<void> {
    const options = { signal, timeoutMs: RELAY_TIMEOUT_MS }
    const response = await this.#components.mesh.request(managerId, POST_METHOD, request, options)
    if (response !== undefined) throw new HttpStatusError(response)
  }

  #candidates(webhookId: string): ReadonlySet<string> {
    const { nodeId, store, mesh } = this.#components
    const others = store
      .list('managerKeys')
      .map(({ id }) => id)
      .filter((id) => mesh.peer(id)?.reachable === true)
    const previous = others.filter((id) => id === this.#lastManagerIds.get(webhookId))
    return new Set([...previous, nodeId, ...others])
  }

  async #post({ webhookId, message }: PostRequest, signal: AbortSignal): Promise<void> {
    const { store, client } = this.#components
    const webhook = store.get('webhooks', webhookId)
    if (webhook === undefined) throw new SwarmError('NOT_FOUND', `webhook ${webhookId} not found`)
    const swarmId = currentCluster(store).id
    await client.post({ url: webhookUrl(webhook), spec: webhook.spec, swarmId }, message, signal)
  }
}
