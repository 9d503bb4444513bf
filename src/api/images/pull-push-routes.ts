/** Implements `login`, `pull` and `push`, which connect this node to registries. */
import { errorText, isSwarmError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { imageNotFound } from '../../formats/missing-image.ts'
import type { ApiComponents } from '../components.ts'
import { decodeCredentials, decodeRegistryAuth, decodeServerAddress } from './registry-auth.ts'
import { json, type Reply } from '../../http/reply.ts'
import { flag, jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { progressStream } from '../../http/progress-stream.ts'
import { importImage } from './image-routes.ts'

export function registryRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('POST', '/auth', 'change', (request) => login(components, request)),
    route('POST', '/images/create', 'change', (request) =>
      request.query.has('fromSrc') ? importImage(components, request) : pull(components, request),
    ),
    route('POST', '/images/{name*}/push', 'change', (request) => push(components, request)),
  ]
}

async function pull(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { registries, settings } = components
  const { query, signal, requester } = request
  const from = query.get('fromImage') ?? ''
  if (from === '') throw invalidArgument('images: specify an image to pull or import')
  const reference = withTag(from, query.get('tag') ?? '')
  // A Skein extension for `skein run`, whose user has not asked for a pull.
  const isOffline = settings.isOffline || components.context()?.store.cluster()?.spec.Offline
  if (flag(request, 'unlessOffline') && isOffline === true) {
    const subject = settings.isOffline ? 'this node' : 'the swarm'
    const reason = `${subject} runs with --offline, so it pulls only with --pull always`
    throw imageNotFound(`image "${reference}"`, reason)
  }
  const credentials = decodeRegistryAuth(request.registryAuth)
  const platform = query.get('platform') || undefined
  return await progressStream(async (onStep) => {
    const options = { onStep, signal, requester, credentials, platform }
    const statuses = await registries.pull(reference, options).catch((error: unknown) => {
      throw withBuilderAdvice(error, reference)
    })
    for (const status of statuses) onStep({ status })
  })
}

/** buildx and Compose pull BuildKit's image before a build, although the user never named it. */
function withBuilderAdvice(error: unknown, reference: string): unknown {
  if (!isSwarmError(error) || !reference.includes('moby/buildkit:buildx-')) return error
  const advice = "to use the node's builder, which does not need this image, set DOCKER_BUILDKIT=0"
  return new SwarmError(error.code, `${errorText(error)}; ${advice}`)
}

/** Checks credentials against the registry for `docker login`. The client stores them. */
async function login({ registries }: ApiComponents, request: ApiRequest): Promise<Reply> {
  const body = await jsonBody(request)
  const credentials = decodeCredentials(body, 'login: a user name and a password are required')
  const options = { signal: request.signal, credentials }
  const token = await registries.login(decodeServerAddress(body), options)
  return json({ IdentityToken: token, Status: 'Login Succeeded' })
}

async function push({ registries }: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { query, signal, requester } = request
  const reference = withTag(parameter(request, 'name'), query.get('tag') ?? '')
  const credentials = decodeRegistryAuth(request.registryAuth)
  return await progressStream((onStep) =>
    registries.push(reference, { onStep, signal, requester, credentials }),
  )
}

/** Applies the separately sent tag or digest, which overrides a tag in the name. */
function withTag(from: string, tag: string): string {
  if (tag.startsWith('sha256:')) return `${from}@${tag}`
  const hasTag = from.includes('@') || /:[^/:]*$/.test(from)
  if (tag !== '') return hasTag ? from.replace(/:[^/:@]*$/, `:${tag}`) : `${from}:${tag}`
  if (hasTag) return from
  const advice = `specify one, such as ${from}:latest`
  throw new SwarmError(
    'UNIMPLEMENTED',
    `image "${from}": transferring all tags is not supported; ${advice}`,
  )
}
