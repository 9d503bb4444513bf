/**
 * Gets a message to its webhook. Often only some managers have an uplink, so a manager that cannot
 * reach the receiver asks the others to post the message. They read the URL from their own replica.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { currentCluster } from '../../cluster/keys/cluster-keys.ts'
import { webhookUrl } from '../../control/commands/webhook-commands.ts'
import type { Mesh } from '../../mesh/ports.ts'
import { fields, identifier } from '../../store/transactions/shape.ts'
import type { StoreView } from '../../store/view.ts'
import { messageShape } from './message.ts'
import type { Message } from './message.ts'
import { POST_TIMEOUT_MS } from './webhook-client.ts'
import type { WebhookClient } from './webhook-client.ts'

const RELAY_TIMEOUT_MS = POST_TIMEOUT_MS + 5_000

export interface PostRequest {
  readonly webhookId: string
  readonly message: Message
}

const postRequestShape = fields({ webhookId: identifier, message: messageShape })

interface Components {
  readonly nodeId: string
  /** The decrypted store. */
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'request' | 'peer'>
  readonly client: Pick<WebhookClient, 'post'>
}

export class Courier {
  readonly #components: Components
  /** The manager that last reached each webhook, which is tried first. */
  readonly #senders = new Map<string, string>()

  constructor(components: Components) {
    this.#components = components
  }

  /**
   * Resolves to the ID of the manager that delivered the message.
   * @throws FAILED_PRECONDITION if the receiver rejected it, otherwise this node's own error
   */
  async send(request: PostRequest, signal: AbortSignal): Promise<string> {
    const { nodeId, store, mesh } = this.#components
    let failure: SwarmError | undefined
    for (const id of this.#senders.keys()) {
      if (store.get('webhooks', id) === undefined) this.#senders.delete(id)
    }
    for (const sender of this.#candidates(request.webhookId)) {
      try {
        const options = { signal, timeoutMs: RELAY_TIMEOUT_MS }
        if (sender === nodeId) await this.#post(request, signal)
        else await mesh.request(sender, 'alerts.post', request, options)
        this.#senders.set(request.webhookId, sender)
        return sender
      } catch (error) {
        const isFinal = signal.aborted || isSwarmError(error, 'FAILED_PRECONDITION')
        if (isFinal || !isSwarmError(error)) throw error
        if (sender === nodeId || failure === undefined) failure = error
      }
    }
    throw failure ?? new SwarmError('UNAVAILABLE', 'no manager can send the message')
  }

  /** Posts a message for another manager. */
  async relay(body: unknown, signal: AbortSignal): Promise<void> {
    const problem = postRequestShape(body)
    if (problem !== undefined) throw new SwarmError('INVALID_ARGUMENT', `alert: request ${problem}`)
    await this.#post(body as PostRequest, signal)
  }

  #candidates(webhookId: string): ReadonlySet<string> {
    const { nodeId, store, mesh } = this.#components
    const others = store
      .list('managerKeys')
      .map(({ id }) => id)
      .filter((id) => mesh.peer(id)?.reachable === true)
    const previous = others.filter((id) => id === this.#senders.get(webhookId))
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
