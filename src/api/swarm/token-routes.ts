/** `/skein/swarm/labelled-tokens`, a Skein extension: worker tokens that give nodes labels. */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { createLabelledToken } from '../../control/commands/token-commands.ts'
import { decode } from '../../http/decode.ts'
import { empty, json } from '../../http/reply.ts'
import { jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { labels } from '../../http/schema-fields.ts'
import type { LabelledToken } from '../../store/tables/labelled-tokens.ts'
import { requireManager, requireWriter, type ManagerComponents } from '../access/manager.ts'

export const labelledTokenBody = z.strictObject({
  Name: z
    .string()
    .regex(
      /^[a-z\d][\w.-]{0,63}$/i,
      'must be up to 64 letters, digits, "_", "." or "-", and start with a letter or digit',
    )
    .refine((name) => !/^(?:worker|manager)$/i.test(name), 'must not be the name of a role'),
  Labels: labels.default({}),
  MaxUses: z.int().positive().exactOptional(),
})

export interface LabelledTokenJson {
  readonly Name: string
  readonly Labels: Readonly<Record<string, string>>
  /** How many nodes the token has admitted. */
  readonly Uses: number
  /** Absent if there is no limit. */
  readonly MaxUses?: number
  readonly CreatedAt: string
}

export interface RevealedTokenJson extends LabelledTokenJson {
  /** Named as in `GET /swarm`, so that it is masked in the same places. */
  readonly JoinTokens: { readonly Worker: string }
}

export function tokenRoutes(components: ManagerComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/swarm/labelled-tokens', 'read', () =>
      json(requireManager(components).store.list('labelledTokens').map(tokenJson)),
    ),
    skeinRoute('POST /skein/swarm/labelled-tokens', 'change', async (request) =>
      json(await create(components, request), 201),
    ),
    skeinRoute('GET /skein/swarm/labelled-tokens/{name}', 'change', async (request) =>
      json(await reveal(components, parameter(request, 'name'))),
    ),
    skeinRoute('DELETE /skein/swarm/labelled-tokens/{name}', 'change', async (request) => {
      const { id } = expectToken(components, parameter(request, 'name'))
      const { propose } = requireWriter(components, request)
      await propose([{ type: 'remove', table: 'labelledTokens', id }])
      return empty()
    }),
  ]
}

async function create(
  components: ManagerComponents,
  request: ApiRequest,
): Promise<RevealedTokenJson> {
  const { store, propose } = requireWriter(components, request)
  const spec = decode(labelledTokenBody, await jsonBody(request))
  // A retried request yields the same ID and gets the result of the first attempt.
  const id = identifierFrom('join token', request.requestId)
  await propose(createLabelledToken(store, { id, spec }))
  return await reveal(components, spec.Name)
}

async function reveal(components: ManagerComponents, name: string): Promise<RevealedTokenJson> {
  const token = expectToken(components, name)
  const Worker = await components.swarm.management.labelledToken(token)
  return { ...tokenJson(token), JoinTokens: { Worker } }
}

function expectToken(components: ManagerComponents, name: string): LabelledToken {
  const [token] = requireManager(components).store.find('labelledTokens', 'name', name)
  if (token !== undefined) return token
  throw new SwarmError('NOT_FOUND', `join token ${name} not found; see: skein swarm join-token ls`)
}

function tokenJson({ spec, uses, meta }: LabelledToken): LabelledTokenJson {
  return { ...spec, Uses: uses, CreatedAt: meta.createdAt }
}
