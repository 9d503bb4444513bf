/** `/skein/alerts`, a Skein extension: manages the webhooks that receive alerts. */
import * as z from 'zod'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { createWebhook, webhookUrl } from '../../control/commands/webhook-commands.ts'
import { WEBHOOK_TYPES, type Webhook } from '../../store/tables/webhooks.ts'
import { requireManager, requireWriter } from '../../api/access/manager.ts'
import { decode } from '../../http/decode.ts'
import { empty, json, type Reply } from '../../http/reply.ts'
import { flag, jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { findWebhook } from '../../api/lookup.ts'
import type { ApiComponents } from '../../api/ports.ts'
import type { AlertJson, WebhookWithAlertsJson } from './api-types.ts'
import type { DeliveryState, AlertComponents } from './interfaces.ts'
import { endpointOf, guessType, maskUrl, parseWebhookUrl } from './webhook-url.ts'
import { NS_PER_MS, NS_PER_SECOND } from '../../base/numbers.ts'

/** Longer than a leader election, a daemon restart or the replacement of a task usually takes. */
const DEFAULT_FOR_NS = 60 * NS_PER_SECOND

const FOR_RULE = 'must be between 1s and 24h'
const NAME_RULE =
  'must be at most 64 letters, digits, dots, dashes or underscores, and start with a letter or digit'

const createBody = z.looseObject({
  URL: z.string(),
  Name: z
    .string()
    .regex(/^[a-zA-Z0-9][\w.-]{0,63}$/, NAME_RULE)
    .optional(),
  Type: z.enum(WEBHOOK_TYPES, `must be one of ${WEBHOOK_TYPES.join(', ')}`).optional(),
  For: z
    .number()
    .min(NS_PER_SECOND, FOR_RULE)
    .max(24 * 3_600 * NS_PER_SECOND, FOR_RULE)
    .optional(),
})

export function alertRoutes(components: ApiComponents & AlertComponents): readonly Route[] {
  return [
    route('GET', '/skein/alerts', 'read', (request) => list(components, request)),
    route('POST', '/skein/alerts', 'change', (request) => add(components, request)),
    route('POST', '/skein/alerts/{id}/test', 'change', (request) => test(components, request)),
    route('DELETE', '/skein/alerts/{id}', 'change', (request) => remove(components, request)),
  ]
}

async function list(
  components: ApiComponents & AlertComponents,
  request: ApiRequest,
): Promise<Reply> {
  const webhooks = requireManager(components).store.list('webhooks')
  const states = webhooks.length === 0 ? undefined : await components.alerts?.states(request.signal)
  return json(
    webhooks.map((webhook): WebhookWithAlertsJson => {
      const { id, spec, meta } = webhook
      const { firing = [], queued = 0, dropped = 0, lastError = '' } = states?.get(id) ?? {}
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
  components: ApiComponents & AlertComponents,
  request: ApiRequest,
): Promise<Reply> {
  const { store, propose } = requireWriter(components, request)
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
  components: ApiComponents & AlertComponents,
  request: ApiRequest,
): Promise<Reply> {
  const { store } = requireManager(components)
  const { id, spec } = findWebhook(store, parameter(request, 'id'))
  if (components.alerts === undefined) {
    throw new SwarmError('UNIMPLEMENTED', 'this node cannot send alerts')
  }
  const NodeID = await components.alerts.test(id, request.signal).catch((error: unknown) => {
    if (!isSwarmError(error)) throw error
    throw new SwarmError(error.code, `webhook ${spec.Name}: ${error.message}`)
  })
  return json({ NodeID, Node: store.get('nodes', NodeID)?.description.hostname ?? NodeID })
}

/** The leader removes the webhook's alerts afterwards. */
async function remove(
  components: ApiComponents & AlertComponents,
  request: ApiRequest,
): Promise<Reply> {
  const { store, propose } = requireWriter(components, request)
  const { id } = findWebhook(store, parameter(request, 'id'))
  await propose([{ type: 'remove', table: 'webhooks', id }])
  return empty(204)
}
