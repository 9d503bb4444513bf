/** Manifest routes of the registry endpoint, and the lists of repositories and tags. */
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { ServedManifest } from '../../image/endpoint/interfaces.ts'
import { shortName } from '../images/image-json.ts'
import { imagesInUse } from '../images/image-routes.ts'
import type { Reply } from '../../http/reply.ts'
import { readBody } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { repositoryOf } from './interfaces.ts'
import type { RegistryComponents, RegistryHandler, RegistryRequest } from './interfaces.ts'
import { bytesReply, jsonReply, emptyReply, notFound } from './replies.ts'

export function manifestRoutes(components: RegistryComponents): readonly Route<RegistryHandler>[] {
  const manifest = '/v2/{name*}/manifests/{reference}'
  return [
    route('GET', manifest, 'read', (request) => read(components, request)),
    route('PUT', manifest, 'change', (request) => putManifest(components, request)),
    route('DELETE', manifest, 'change', (request) => remove(components, request)),
    route('GET', '/v2/{name*}/referrers/{digest}', 'read', async (request) => {
      const options = { signal: request.signal, isLocal: await request.isSelf() }
      const { digest = '' } = request.parameters
      return manifestReply(await components.endpoint.referrers(digest, options))
    }),
    route('GET', '/v2/{name*}/tags/list', 'read', async (request) => {
      const repository = shortName(repositoryOf(request))
      const tags = (await listRepositories(components)).get(repository)
      if (tags === undefined) throw notFound(`repository ${repository}: no images found`)
      return paginatedReply(request, [...tags], (pageItems) => ({
        name: request.parameters['name'],
        tags: pageItems,
      }))
    }),
    route('GET', '/v2/_catalog', 'read', async (request) =>
      paginatedReply(request, [...(await listRepositories(components)).keys()], (pageItems) => ({
        repositories: pageItems,
      })),
    ),
  ]
}

async function read({ endpoint }: RegistryComponents, request: RegistryRequest): Promise<Reply> {
  const reference = parseReference(request)
  const { signal, headers } = request
  // cosign does not download layers, and must sign and verify the digest that services run.
  const isOriginal = headers['user-agent']?.startsWith('cosign/') === true
  const found = await endpoint
    .manifest(reference, { signal, isOriginal, isLocal: await request.isSelf() })
    .catch((error: unknown) => {
      // The digest belongs to a blob that is not a manifest.
      if (isSwarmError(error, 'INVALID_ARGUMENT')) return undefined
      // Use 404, because container engines then print the reason or try the next mirror.
      if (isSwarmError(error, 'UNAVAILABLE')) throw notFound(errorText(error))
      throw error
    })
  if (found === undefined) throw notFound(`image ${reference}: not found on any reachable node`)
  return manifestReply(found)
}

function manifestReply({ digest, mediaType, bytes }: ServedManifest): Reply {
  return bytesReply(bytes, {
    headers: { 'Content-Type': mediaType, 'Docker-Content-Digest': digest },
  })
}

async function putManifest(
  { endpoint }: RegistryComponents,
  request: RegistryRequest,
): Promise<Reply> {
  const { requester, parameters, body } = request
  const reference = parseReference(request)
  const bytes = await readBody(body)
  const { digest, notes, subject } = await endpoint.accept({ bytes, reference, requester })
  return emptyReply(201, {
    Location: `/v2/${parameters['name'] ?? ''}/manifests/${digest}`,
    'Docker-Content-Digest': digest,
    ...(subject !== undefined && { 'OCI-Subject': subject }),
    ...(notes.length > 0 && { Warning: `299 - ${JSON.stringify(notes.join('; '))}` }),
  })
}

/** Deleting a tag removes that name. Deleting a digest removes all its tags in this repository. */
async function remove(components: RegistryComponents, request: RegistryRequest): Promise<Reply> {
  const { images } = components
  const { requester } = request
  const reference = parseReference(request)
  if (/:sha256-[0-9a-f]{64}\.sig$/.test(reference)) {
    throw new SwarmError('UNIMPLEMENTED', 'signatures are deleted only along with their image')
  }
  const [, digest] = reference.split('@')
  const repository = shortName(repositoryOf(request))
  const image = (await images.list()).find((entry) => entry.digest === digest)
  const repositoryTags = image?.tags.filter((tag) => splitTag(tag)[0] === repository) ?? []
  const names = image?.tags.length === 0 ? [image.digest] : repositoryTags
  const namesToRemove = digest === undefined ? [reference] : names
  if (namesToRemove.length === 0) throw notFound(`image ${reference}: not found on this node`)
  for (const entry of namesToRemove)
    await images.remove(entry, { requester, inUse: imagesInUse(components) })
  return emptyReply(202)
}

/** Returns the repositories and tags on this node and on the managers, both sorted. */
async function listRepositories({
  images,
  context,
}: RegistryComponents): Promise<ReadonlyMap<string, ReadonlySet<string>>> {
  const localTags = (await images.list()).flatMap((image) => image.tags)
  const managerNames = context()?.store.list('imageNames') ?? []
  const repositories = new Map<string, Set<string>>()
  for (const name of [
    ...localTags,
    ...managerNames.map((entry) => shortName(entry.name)),
  ].toSorted()) {
    const [repository, tag] = splitTag(name)
    // Clients cannot request a name that contains a port.
    if (repository.includes(':')) continue
    repositories.set(repository, (repositories.get(repository) ?? new Set()).add(tag))
  }
  return repositories
}

function splitTag(name: string): readonly [string, string] {
  const colon = name.lastIndexOf(':')
  return [name.slice(0, colon), name.slice(colon + 1)]
}

/** Returns up to `n` items after `last`, with a link to the next page. */
function paginatedReply(
  { query, parameters }: RegistryRequest,
  items: readonly string[],
  body: (pageItems: readonly string[]) => object,
): Reply {
  const last = query.get('last') ?? ''
  const limitText = query.get('n') ?? ''
  const limit = /^\d{1,9}$/.test(limitText) ? Number(limitText) : items.length
  const remaining = items.toSorted().filter((item) => item > last)
  const pageItems = remaining.slice(0, limit)
  const end = pageItems.at(-1)
  if (end === undefined || remaining.length === pageItems.length) return jsonReply(body(pageItems))
  const name = parameters['name']
  const path = name === undefined ? '/v2/_catalog' : `/v2/${name}/tags/list`
  const next = new URLSearchParams({ n: String(limit), last: end })
  return jsonReply(body(pageItems), 200, { Link: `<${path}?${next.toString()}>; rel="next"` })
}

/** Builds `shop/app:1` or `shop/app@sha256:…` from the request path. */
function parseReference(request: RegistryRequest): string {
  const { reference = '' } = request.parameters
  return `${repositoryOf(request)}${reference.includes(':') ? '@' : ':'}${reference}`
}
