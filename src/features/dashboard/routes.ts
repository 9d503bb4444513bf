/** Skein's routes for `skein ui` and `skein ui token`. */
import { preconditionError } from '../../base/errors.ts'
import { decode } from '../../http/decode.ts'
import { empty, json, type EmptyReply } from '../../http/reply.ts'
import { jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type ReplyTo, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../../api/components.ts'
import type { TokenRecord } from './tokens.ts'
import type { DashboardComponents } from './feature.ts'
import { createBody, type NewTokenJson, type TokenJson } from './api-types.ts'

type Components = ApiComponents & DashboardComponents

export function dashboardRoutes(components: Components): readonly Route[] {
  return [
    skeinRoute('GET /skein/ui/caller', 'read', ({ caller }) => {
      const role = caller?.access === 'read' ? 'read-only' : 'full'
      return json({ User: caller?.user ?? '', Role: role })
    }),
    skeinRoute('GET /skein/ui/tokens', 'change', async () =>
      json((await components.dashboard.tokens()).list().map(tokenJson)),
    ),
    skeinRoute('POST /skein/ui/tokens', 'change', (request) => create(components, request)),
    skeinRoute('DELETE /skein/ui/tokens/{name}', 'change', (request) =>
      revoke(components, request),
    ),
  ]
}

async function create(
  components: Components,
  request: ApiRequest,
): Promise<ReplyTo<'POST /skein/ui/tokens'>> {
  const { Name: name, Role: role } = decode(createBody, await jsonBody(request))
  const endpoint = components.dashboard.endpoint()
  if (endpoint === undefined) {
    throw preconditionError(
      'dashboard: this node does not serve it on the network; start the daemon with --ui-addr :9443, ' +
        'or run "skein ui", which does not need a token',
    )
  }
  const { user } = request.requester
  const tokens = await components.dashboard.tokens()
  const { record, token } = await tokens.create({ name, role, createdBy: user })
  components.log.info({ name: record.name, role, user }, 'created a dashboard token')
  const body: NewTokenJson = {
    ...tokenJson(record),
    Token: token,
    Links: endpoint.urls.map((url) => `${url}/#key=${token}`),
    Fingerprint: endpoint.fingerprint ?? '',
    Warning: endpoint.problem ?? '',
  }
  return json(body, 201)
}

async function revoke(components: Components, request: ApiRequest): Promise<EmptyReply> {
  const name = parameter(request, 'name')
  await (await components.dashboard.tokens()).revoke(name)
  components.log.info({ name, user: request.requester.user }, 'revoked a dashboard token')
  return empty(204)
}

function tokenJson({ name, role, createdAt, createdBy }: TokenRecord): TokenJson {
  return { Name: name, Role: role, CreatedAt: createdAt, CreatedBy: createdBy }
}
