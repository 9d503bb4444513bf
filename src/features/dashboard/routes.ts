/** Skein's routes for `skein ui` and `skein ui token`. */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { decode } from '../../http/decode.ts'
import { empty, json, type Reply } from '../../http/reply.ts'
import { jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../../api/ports.ts'
import { ROLES, type Role } from './credentials.ts'
import type { DashboardTokens, TokenRecord } from './tokens.ts'
import type { DashboardComponents } from './interfaces.ts'

/** The response to `GET /skein/ui/caller`. `User` is empty if the daemon cannot identify users. */
export interface CallerJson {
  readonly User: string
  readonly Role: Role
}

export interface TokenJson {
  readonly Name: string
  readonly Role: Role
  readonly CreatedAt: string
  readonly CreatedBy: string
}

export interface NewTokenJson extends TokenJson {
  readonly Token: string
  /** Links that sign in with the token, the one that is most likely to work first. */
  readonly Links: readonly string[]
  /** Empty if the certificate cannot be read. */
  readonly Fingerprint: string
  /** Why the port is not open, or an empty string. */
  readonly Warning: string
}

const createBody = z.object({
  Name: z.string().default(''),
  Role: z.enum(ROLES).default('read-only'),
})

export function dashboardRoutes(components: ApiComponents & DashboardComponents): readonly Route[] {
  return [
    route('GET', '/skein/ui/caller', 'read', ({ caller }) => {
      const role = caller?.access === 'read' ? 'read-only' : 'full'
      return json({ User: caller?.user ?? '', Role: role } satisfies CallerJson)
    }),
    route('GET', '/skein/ui/tokens', 'change', async () =>
      json((await openTokens(components)).list().map(tokenJson)),
    ),
    route('POST', '/skein/ui/tokens', 'change', (request) => create(components, request)),
    route('DELETE', '/skein/ui/tokens/{name}', 'change', (request) => revoke(components, request)),
  ]
}

async function create(
  components: ApiComponents & DashboardComponents,
  request: ApiRequest,
): Promise<Reply> {
  const { Name: name, Role: role } = decode(createBody, await jsonBody(request))
  const endpoint = components.dashboard?.endpoint()
  if (endpoint === undefined) {
    throw new SwarmError(
      'FAILED_PRECONDITION',
      'dashboard: this node does not serve it on the network; start the daemon with --ui-addr :9443, ' +
        'or run "skein ui", which does not need a token',
    )
  }
  const { user } = request.requester
  const tokens = await openTokens(components)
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

async function revoke(
  components: ApiComponents & DashboardComponents,
  request: ApiRequest,
): Promise<Reply> {
  const name = parameter(request, 'name')
  await (await openTokens(components)).revoke(name)
  components.log.info({ name, user: request.requester.user }, 'revoked a dashboard token')
  return empty(204)
}

function openTokens({ dashboard }: ApiComponents & DashboardComponents): Promise<DashboardTokens> {
  if (dashboard !== undefined) return dashboard.tokens()
  throw new SwarmError('UNIMPLEMENTED', 'dashboard: this node does not keep tokens')
}

function tokenJson({ name, role, createdAt, createdBy }: TokenRecord): TokenJson {
  return { Name: name, Role: role, CreatedAt: createdAt, CreatedBy: createdBy }
}
