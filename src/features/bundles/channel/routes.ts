/** `/skein/channels`, a Skein extension: manages the channels that the swarm follows. */
import { flooredTimeMs } from '../../../base/clock.ts'
import { requireManager, requireWriter } from '../../../api/access/manager.ts'
import type { ApiComponents } from '../../../api/components.ts'
import { SwarmError, preconditionError } from '../../../base/errors.ts'
import { byName } from '../../../base/wording.ts'
import type { LeaderQuery } from '../../../cluster/leader-query.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import { decode } from '../../../http/decode.ts'
import { empty, json, type EmptyReply } from '../../../http/reply.ts'
import { flag, jsonBody, parameter, type ApiRequest } from '../../../http/request.ts'
import { skeinRoute, type ReplyTo, type Route } from '../../../http/router.ts'
import { requiredFormat } from '../../../store/features.ts'
import { cancellation } from '../../../control/commands/deployment-commands.ts'
import { channelId, type Channel } from '../../../store/tables/channels.ts'
import { putAction, type Action } from '../../../store/transactions/transaction.ts'
import type { StoreView } from '../../../store/view.ts'
import { followBody, type FollowRequest } from '../api-types.ts'
import type { Activities } from '../methods.ts'
import { channelJson } from './channel-json.ts'
import { accessOf, assertVerifiable, followedChannel, parseLocation } from './following.ts'
import { openSource } from './open-source.ts'
import { Setback } from './setback.ts'

export interface ChannelComponents {
  readonly channels: () => {
    readonly member: SwarmMember
    readonly activities: LeaderQuery<Activities>
  }
}

type Components = ApiComponents & ChannelComponents

export function channelRoutes(components: Components): readonly Route[] {
  const action = (change: Edit) => (request: ApiRequest) => edit(components, request, change)
  return [
    skeinRoute('GET /skein/channels', 'read', (request) => list(components, request)),
    skeinRoute('POST /skein/channels', 'change', (request) => follow(components, request)),
    skeinRoute('POST /skein/channels/{name}/check', 'change', action(check)),
    skeinRoute('POST /skein/channels/{name}/retry', 'change', action(retry)),
    skeinRoute('POST /skein/channels/{name}/pause', 'change', action(pause)),
    skeinRoute('POST /skein/channels/{name}/resume', 'change', action(resume)),
    skeinRoute('DELETE /skein/channels/{name}', 'change', (request) => remove(components, request)),
  ]
}

async function list(
  components: Components,
  { signal }: ApiRequest,
): Promise<ReplyTo<'GET /skein/channels'>> {
  const { store } = requireManager(components)
  // Read first, so that the activity of an answered request is never older than its answer.
  const channels = store.list('channels').toSorted((a, b) => byName(a.spec.Name, b.spec.Name))
  if (channels.length === 0) return json([])
  const activities = await components.channels().activities.fetch(signal, undefined)
  const nowMs = flooredTimeMs(components.clock)
  return json(
    channels.map((each) => channelJson(store, each, { activity: activities?.[each.id], nowMs })),
  )
}

async function follow(
  components: Components,
  request: ApiRequest,
): Promise<ReplyTo<'POST /skein/channels'>> {
  const minimumFormat = requiredFormat('channels')
  const { store, change } = requireWriter(components, request, { minimumFormat })
  const given = decode(followBody, await jsonBody(request))
  const body = { ...given, Source: parseLocation(given.Source) }
  const name = body.Name ?? (await findName(components, body, request.signal))
  const existing = (): Channel | undefined => store.get('channels', channelId(name))
  await assertVerifiable(store, followedChannel(existing(), name, body))
  await change(() => [putAction('channels', followedChannel(existing(), name, body), existing())])
  return json({ Name: name, Request: findChannel(store, name).request.serial })
}

/** The index is not trusted, so it may not redirect a stack that follows another channel. */
async function findName(
  components: Components,
  body: FollowRequest,
  signal: AbortSignal,
): Promise<string> {
  const { store } = requireManager(components)
  const known = store.list('channels').find(({ spec }) => spec.Source === body.Source)
  if (known !== undefined) return known.spec.Name
  const { clock } = components
  const source = openSource({ ...components.channels(), clock }, body.Source, accessOf(body))
  const { name } = await source.index(signal).catch((error: unknown) => {
    if (!(error instanceof Setback)) throw error
    const advice = 'Nothing was stored. To follow it anyway, name its stack with --name'
    throw preconditionError(`the channel cannot be read: ${error.message}. ${advice}`)
  })
  const other = store.get('channels', channelId(name))
  if (other === undefined) return name
  const message = `stack ${name} follows ${other.spec.Source}; to switch, add --name ${name}`
  throw new SwarmError('ALREADY_EXISTS', message)
}

type Edit = (channel: Channel, request: ApiRequest) => Partial<Channel>

async function edit(
  components: Components,
  request: ApiRequest,
  fieldsOf: Edit,
): Promise<ReplyTo<'POST /skein/channels/{name}/check'>> {
  const { store, change } = requireWriter(components, request)
  const name = parameter(request, 'name')
  await change(() => {
    const channel = findChannel(store, name)
    const { meta: _meta, ...object } = { ...channel, ...fieldsOf(channel, request) }
    return [putAction('channels', object, channel)]
  })
  return json({ Name: name, Request: findChannel(store, name).request.serial })
}

function check({ spec, request: { serial } }: Channel, request: ApiRequest): Partial<Channel> {
  if (spec.Paused)
    throw preconditionError(
      `channel ${spec.Name} is paused; first run: skein bundle resume ${spec.Name}`,
    )
  return { request: { serial: serial + 1, isDownloadOnly: flag(request, 'downloadOnly') } }
}

function retry(channel: Channel, request: ApiRequest): Partial<Channel> {
  const status = { ...channel.status, failed: [] }
  return { ...check(channel, request), revision: channel.revision + 1, status }
}

function pause({ spec, request, status }: Channel): Partial<Channel> {
  return { spec: { ...spec, Paused: true }, status: { ...status, answered: request.serial } }
}

/** The time that a channel was paused does not count as unreachable. */
function resume({ spec, status }: Channel): Partial<Channel> {
  if (!spec.Paused) return {}
  return { spec: { ...spec, Paused: false }, status: { ...status, unreachable: undefined } }
}

async function remove(components: Components, request: ApiRequest): Promise<EmptyReply> {
  const { store, change } = requireWriter(components, request)
  await change(() => {
    const { id, spec, status, meta } = findChannel(store, parameter(request, 'name'))
    const removal: Action = { type: 'remove', table: 'channels', id, version: meta.version }
    if (status.update === undefined) return [removal]
    if (flag(request, 'force')) return [removal, ...abandonment(store, id, request)]
    throw preconditionError(
      `channel ${spec.Name} is updating its stack; wait for the result, or add --force to leave ` +
        'the stack as it is',
    )
  })
  return empty(204)
}

/** Leaves the stack as it is. */
function abandonment(store: StoreView, id: string, { requester }: ApiRequest): Action[] {
  const { deploymentId = '' } = store.get('channels', id)?.status.update ?? {}
  const deployment = store.get('deployments', deploymentId)
  const cancel = { user: requester.user, isInterrupt: false }
  if (deployment !== undefined) return cancellation(deployment, cancel)
  return store.get('rollbackPoints', id) ? [{ type: 'remove', table: 'rollbackPoints', id }] : []
}

function findChannel(store: StoreView, name: string): Channel {
  const channel = store.get('channels', channelId(name))
  if (channel !== undefined) return channel
  throw new SwarmError('NOT_FOUND', `stack ${name} follows no channel; see: skein bundle ls`)
}
