/**
 * `POST /skein/registry/password`, a Skein extension: returns the password with which a user pushes
 * images to this node's registry.
 */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { ApiComponents } from '../components.ts'
import { json } from '../../http/reply.ts'
import { jsonBody, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route, type ReplyTo } from '../../http/router.ts'

type Components = Pick<ApiComponents, 'registryEndpoint'>

export const passwordBody = z.object({
  User: z.string().default(''),
  Rotate: z.boolean().default(false),
})

export function registryPasswordRoutes(components: Components): readonly Route[] {
  return [
    skeinRoute('POST /skein/registry/password', 'change', (request) => show(components, request)),
  ]
}

async function show(
  { registryEndpoint }: Components,
  request: ApiRequest,
): Promise<ReplyTo<'POST /skein/registry/password'>> {
  const parsed = passwordBody.safeParse(await jsonBody(request))
  if (!parsed.success) {
    throw new SwarmError('INVALID_ARGUMENT', 'request body: must be {"User":"ann","Rotate":false}')
  }
  if (registryEndpoint === undefined) {
    const advice = 'start the daemon without --registry-listen off'
    throw new SwarmError('FAILED_PRECONDITION', `registry: disabled on this node; ${advice}`)
  }
  const { User, Rotate: isNew } = parsed.data
  // A requester such as `ann as root` counts as `ann`. If the daemon cannot identify callers, they
  // all share the user `skein`.
  const user = User || request.requester.user.replace(/ as .*/, '') || 'skein'
  const { address, problem } = registryEndpoint
  const Password = await registryEndpoint.password(user, { isNew })
  return json({ User: user, Password, Address: address, Warning: problem ?? '' })
}
