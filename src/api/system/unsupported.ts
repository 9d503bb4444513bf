/**
 * Parts of Docker's API that Skein does not implement. They return 501 with an explanation, so that
 * they are not mistaken for a mistyped path (404 `page not found`).
 */
import { SwarmError } from '../../base/errors.ts'
import { json } from '../../http/reply.ts'
import { parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'

const METHODS = ['GET', 'POST', 'PUT', 'DELETE'] as const

/** The first path segment of each group of routes in Docker's API. */
const AREAS =
  'auth build commit containers distribution exec grpc images networks plugins ' +
  'services session system volumes'

const BUILDKIT_ADVICE =
  'Skein does not include BuildKit: set DOCKER_BUILDKIT=0 to build with Buildah on the node, ' +
  'or let buildx start its own BuildKit container and pass --load'

/** Advice by path. buildx falls back to its container driver when `/grpc` fails. */
const ADVICE: Readonly<Record<string, string>> = {
  '/session': BUILDKIT_ADVICE,
  '/grpc': BUILDKIT_ADVICE,
}

/** Fallback routes, which must come after all others. */
export function unsupportedRoutes(): readonly Route[] {
  return [
    // `docker inspect` without a type tries each kind of object in turn, and only continues after a
    // "not found".
    route('GET', '/plugins/{name*}/json', 'read', pluginNotFound),
    route('DELETE', '/plugins/{name*}', 'change', pluginNotFound),
    route('GET', '/plugins', 'read', () => json([])),
    ...unsupportedAreas(),
  ]
}

function pluginNotFound(request: ApiRequest): never {
  const name = JSON.stringify(parameter(request, 'name'))
  throw new SwarmError('NOT_FOUND', `plugin ${name} not found`)
}

function unsupportedAreas(): readonly Route[] {
  return AREAS.split(' ').flatMap((area) =>
    METHODS.flatMap((method) =>
      [`/${area}`, `/${area}/{rest*}`].map((pattern) =>
        route(method, pattern, method === 'GET' ? 'read' : 'change', (request) => {
          throw new SwarmError(
            'UNIMPLEMENTED',
            ADVICE[request.path] ??
              `Skein does not implement this part of Docker's API: ${request.method} ${request.path}`,
          )
        }),
      ),
    ),
  )
}
