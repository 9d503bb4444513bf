/** Manifests of the registry endpoint, and the lists of repositories and their tags. */
import { errorText, isSwarmError } from '../../base/errors.ts'
import { shortName } from '../images/image-json.ts'
import { imagesInUse } from '../images/image-routes.ts'
import type { Reply } from '../http/reply.ts'
import { readBody } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import { repositoryOf } from './ports.ts'
import type { RegistryComponents, RegistryHandler, RegistryRequest } from './ports.ts'
import { content, document, done, unknown } from './replies.ts'

/** Routes of manifests, tags and the catalogue. */
export function manifestRoutes(components: RegistryComponents): readonly Route<RegistryHandler>[] {
  const manifest = '/v2/{name*}/manifests/{reference}'
  return [
    route('GET', manifest, 'look', (request) => read(components, request)),
    route('PUT', manifest, 'change', (request) => accept(components, request)),
    route('DELETE', manifest, 'change', (request) => remove(components, request)),
    route('GET', '/v2/{name*}/tags/list', 'look', async (request) => {
      const repository = shortName(repositoryOf(request))
      const tags = (await allNames(components)).get(repository)
      if (tags === undefined) throw unknown(`repository ${repository}: has no images`)
      return page(request, [...tags], (part) => ({ name: request.parameters['name'], tags: part }))
    }),
    route('GET', '/v2/_catalog', 'look', async (request) =>
      page(request, [...(await allNames(components)).keys()], (part) => ({ repositories: part })),
    ),
  ]
}

async function read({ endpoint }: RegistryComponents, request: RegistryRequest): Promise<Reply> {
  const reference = referenceOf(request)
  const { signal } = request
  const found = await endpoint
    .manifest(reference, { signal, isLocal: await request.isSelf() })
    .catch((error: unknown) => {
      // A blob that is no manifest.
      if (isSwarmError(error, 'INVALID_ARGUMENT')) return undefined
      // Engines print why, or go on to the next mirror.
      if (isSwarmError(error, 'UNAVAILABLE')) throw unknown(errorText(error))
      throw error
    })
  if (found === undefined) throw unknown(`image ${reference}: no node that answers has it`)
  const { digest, mediaType, bytes } = found
  return content(bytes, { headers: { 'Content-Type': mediaType, 'Docker-Content-Digest': digest } })
}

async function accept({ endpoint }: RegistryComponents, request: RegistryRequest): Promise<Reply> {
  const { asker, parameters, body } = request
  const reference = referenceOf(request)
  const bytes = await readBody(body)
  const { digest, notes } = await endpoint.accept({ bytes, reference, asker })
  return done(201, {
    Location: `/v2/${parameters['name'] ?? ''}/manifests/${digest}`,
    'Docker-Content-Digest': digest,
    ...(notes.length > 0 && { Warning: `299 - ${JSON.stringify(notes.join('; '))}` }),
  })
}

/** A tag takes a name away; a digest all names that the image has in this repository. */
async function remove(components: RegistryComponents, request: RegistryRequest): Promise<Reply> {
  const { images } = components
  const { asker } = request
  const reference = referenceOf(request)
  const [, digest] = reference.split('@')
  const repository = shortName(repositoryOf(request))
  const image = (await images.list()).find((one) => one.digest === digest)
  const named = image?.tags.filter((tag) => splitTag(tag)[0] === repository) ?? []
  const names = image?.tags.length === 0 ? [image.digest] : named
  const all = digest === undefined ? [reference] : names
  if (all.length === 0) throw unknown(`image ${reference}: is not on this node`)
  for (const one of all) await images.remove(one, { asker, inUse: imagesInUse(components) })
  return done(202)
}

/** Repositories with their tags: of this node, and those that managers have. Both in order. */
async function allNames({
  images,
  context,
}: RegistryComponents): Promise<ReadonlyMap<string, ReadonlySet<string>>> {
  const own = (await images.list()).flatMap((image) => image.tags)
  const theirs = context()?.store.list('imageNames') ?? []
  const repositories = new Map<string, Set<string>>()
  for (const name of [...own, ...theirs.map((one) => shortName(one.name))].toSorted()) {
    const [repository, tag] = splitTag(name)
    // No client can ask for a name with a port in it.
    if (repository.includes(':')) continue
    repositories.set(repository, (repositories.get(repository) ?? new Set()).add(tag))
  }
  return repositories
}

function splitTag(name: string): readonly [string, string] {
  const colon = name.lastIndexOf(':')
  return [name.slice(0, colon), name.slice(colon + 1)]
}

/** `n` items after `last`, and where the next ones are. */
function page(
  { query, parameters }: RegistryRequest,
  items: readonly string[],
  body: (part: readonly string[]) => object,
): Reply {
  const last = query.get('last') ?? ''
  const asked = query.get('n') ?? ''
  const limit = /^\d{1,9}$/.test(asked) ? Number(asked) : items.length
  const rest = items.toSorted().filter((item) => item > last)
  const part = rest.slice(0, limit)
  const end = part.at(-1)
  if (end === undefined || rest.length === part.length) return document(body(part))
  const name = parameters['name']
  const path = name === undefined ? '/v2/_catalog' : `/v2/${name}/tags/list`
  const next = new URLSearchParams({ n: String(limit), last: end })
  return document(body(part), 200, { Link: `<${path}?${next.toString()}>; rel="next"` })
}

/** `shop/app:1` or `shop/app@sha256:…`. */
function referenceOf(request: RegistryRequest): string {
  const { reference = '' } = request.parameters
  return `${repositoryOf(request)}${reference.includes(':') ? '@' : ':'}${reference}`
}
