/** `/skein/alerts`, a Skein extension: manages the webhooks that receive alerts. */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import {
  createWebhook,
  webhookFormat,
  webhookUrl,
} from '../../control/commands/webhook-commands.ts'
import type { Webhook } from '../../store/tables/webhooks.ts'
import { requireManager, requireWriter } from '../../api/access/manager.ts'
import { decode } from '../../http/decode.ts'
import { empty, json, type EmptyReply } from '../../http/reply.ts'
import { flag, jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type ReplyTo, type Route } from '../../http/router.ts'
import { findByIdPrefix, requireSingleMatch } from '../../api/lookup.ts'
import type { ApiComponents } from '../../api/components.ts'
import { createBody, type AlertJson, type WebhookWithAlertsJson } from './api-types.ts'
import type { AlertComponents } from './feature.ts'
import type { DeliveryState } from './member-alerts.ts'
import { endpointOf, guessType, maskUrl, parseWebhookUrl } from './webhook-url.ts'
import { NS_PER_MS, NS_PER_SECOND } from '../../base/numbers.ts'
import type { StoreView } from '../../store/view.ts'

/** Longer than a leader election, a daemon restart or the replacement of a task usually takes. */
const DEFAULT_FOR_NS = 60 * NS_PER_SECOND

type Components = ApiComponents & AlertComponents

export function alertRoutes(components: Components): readonly Route[] {
  return [
    skeinRoute('GET /skein/alerts', 'read', (request) => list(components, request)),
    skeinRoute('POST /skein/alerts', 'change', (request) => add(components, request)),
    skeinRoute('POST /skein/alerts/{id}/test', 'change', (request) => test(components, request)),
    skeinRoute('DELETE /skein/alerts/{id}', 'change', (request) => remove(components, request)),
  ]
}

async function list(
  components: Components,
  request: ApiRequest,
): Promise<ReplyTo<'GET /skein/alerts'>> {
  const webhooks = requireManager(components).store.list('webhooks')
  if (webhooks.length === 0) return json([])
  const states = await (await components.alerts()).states(request.signal)
  return json(
    webhooks.map((webhook): WebhookWithAlertsJson => {
      const { id, spec, meta } = webhook
      const { firing = [], queued = 0, dropped = 0, lastError = '' } = states.get(id) ?? {}
      return {
        ID: id,
        Name: spec.Name,
        Type: spec.Type,
        URL: maskUrl(webhookUrl(webhook)),
        For: spec.ForMs * NS_PER_MS,
        CreatedAt: meta.createdAt,
        Firing: firing.length,
        Queued: queued,
        Dropped: dropped,
        LastError: lastError,
        ...(flag(request, 'alerts') && { Alerts: firing.map(alertJson) }),
      }
    }),
  )
}

function alertJson(alert: DeliveryState['firing'][number]): AlertJson {
  const { id, kind, subject, state, reason, advice, began } = alert
  return {
    ID: id,
    Kind: kind,
    Subject: subject,
    State: state,
    Reason: reason,
    Advice: advice,
    StartedAt: began.at,
  }
}

async function add(
  components: Components,
  request: ApiRequest,
): Promise<ReplyTo<'POST /skein/alerts'>> {
  const { store } = requireManager(components)
  const body = decode(createBody, await jsonBody(request))
  const parsed = parseWebhookUrl(body.URL)
  const Type = body.Type ?? guessType(parsed)
  const url = endpointOf(parsed, Type)
  // A retried request yields the same ID and gets the result of the first attempt.
  const id = identifierFrom('webhook', request.requestId)
  const others = store.list('webhooks').filter((webhook) => webhook.id !== id)
  const duplicate = others.find((webhook) => webhookUrl(webhook) === url)
  if (duplicate !== undefined) {
    const { Name: name } = duplicate.spec
    const message = `webhook ${name} already has this URL; see: skein alert ls`
    throw new SwarmError('ALREADY_EXISTS', message)
  }
  const Name = body.Name ?? unusedName(Type, others)
  const ForMs = Math.round((body.For ?? DEFAULT_FOR_NS) / NS_PER_MS)
  const { propose } = requireWriter(components, request, { minimumFormat: webhookFormat(Type) })
  await propose(createWebhook({ id, spec: { Name, Type, ForMs }, url }))
  return json({ ID: id, Name, Type }, 201)
}

/** Returns `slack`, or else `slack-2`, `slack-3` and so on. */
function unusedName(type: string, webhooks: readonly Webhook[]): string {
  const taken = new Set(webhooks.map(({ spec }) => spec.Name))
  let name = type
  for (let count = 2; taken.has(name); count += 1) name = `${type}-${count}`
  return name
}

async function test(
  components: Components,
  request: ApiRequest,
): Promise<ReplyTo<'POST /skein/alerts/{id}/test'>> {
  const { store } = requireManager(components)
  const { id, spec } = findWebhook(store, parameter(request, 'id'))
  const alerts = await components.alerts()
  const NodeID = await alerts.test(id, request.signal).catch((error: unknown) => {
    if (!isSwarmError(error)) throw error
    throw new SwarmError(error.code, `webhook ${spec.Name}: ${error.message}`)
  })
  return json({ NodeID, Node: store.get('nodes', NodeID)?.description.hostname ?? NodeID })
}

/** The leader removes the webhook's alerts afterwards. */
async function remove(components: Components, request: ApiRequest): Promise<EmptyReply> {
  const { store, propose } = requireWriter(components, request)
  const { id } = findWebhook(store, parameter(request, 'id'))
  await propose([{ type: 'remove', table: 'webhooks', id }])
  return empty(204)
}

/** @throws NOT_FOUND, INVALID_ARGUMENT when ambiguous */
function findWebhook(store: StoreView, reference: string): Webhook {
  // The usual error would repeat the URL.
  if (reference.includes('/')) {
    const message = 'webhook: give a name or ID instead of a URL; to list them: skein alert ls'
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  const named = store.find('webhooks', 'name', reference)
  return requireSingleMatch(
    'webhook',
    reference,
    named.length > 0 ? named : findByIdPrefix(store, 'webhooks', reference),
  )
}
