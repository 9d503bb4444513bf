/** `/images*` serves this node's images, and `/distribution/*` resolves references in the swarm. */
import * as z from 'zod'
import type { Requester } from '../../identity/requester.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { unfinishedUpdates } from '../../control/state/unfinished-updates.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import { historyJson, imageInspectJson, imageJson, repositoryOf } from './image-json.ts'
import { measureImages } from './image-usage.ts'
import { Filters } from '../../http/filters.ts'
import { lookupForNewImage } from '../services/image-lookup.ts'
import { imageNotFound } from '../../formats/missing-image.ts'
import { resolveReference, isUnresolvedError } from '../services/image-pin.ts'
import { localImageLocator } from './image-locations.ts'
import type { ApiComponents } from '../components.ts'
import { empty, json, errorJson, type JsonReply, type Reply } from '../../http/reply.ts'
import { PRUNE_FILTERS, prunePredicate } from '../../http/prune-filters.ts'
import { decodeRegistryAuth } from './registry-auth.ts'
import { flag, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { errorLine, jsonLine, progressStream } from '../../http/progress-stream.ts'
import type { ImageDetails, ImageSummary } from '../../image/interfaces.ts'
import { pruneEvent } from '../../containers/local-events.ts'
import { matchEnds, wildcardPart } from '../../formats/wildcards.ts'

/** A tag or an image that was removed. */
export interface RemovalJson {
  readonly Untagged?: string
  readonly Deleted?: string
}

type RemovalResult = Awaited<ReturnType<ApiComponents['images']['remove']>>

const IMAGE_FILTERS = ['reference', 'dangling', 'label', 'before', 'since', 'until'] as const

const platformSchema = z.object({
  os: z.string(),
  architecture: z.string(),
  variant: z.string().optional(),
})

const MANIFEST_MEDIA_TYPE = 'application/vnd.oci.image.manifest.v1+json'

export function imageRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('GET', '/images/json', 'read', (request) => list(components, request)),
    route('POST', '/images/load', 'change', (request) => load(components, request)),
    route('GET', '/images/get', 'change', (request) => save(components, request)),
    route('GET', '/images/{name*}/get', 'change', (request) => save(components, request)),
    route('GET', '/images/{name*}/json', 'read', async (request) => {
      const image = await inspectImage(components, request)
      return json(
        imageInspectJson(image, request.apiVersion, localImageLocator(components)?.(image)),
      )
    }),
    route('GET', '/images/{name*}/history', 'read', async (request) =>
      json(historyJson(await inspectImage(components, request))),
    ),
    route('POST', '/images/{name*}/tag', 'change', (request) => tagImage(components, request)),
    route('POST', '/images/prune', 'change', (request) => pruneImages(components, request)),
    route('DELETE', '/images/{name*}', 'change', (request) => remove(components, request)),
    route('GET', '/distribution/{name*}/json', 'read', (request) =>
      distribution(components, request),
    ),
  ]
}

async function list(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const filters = Filters.parse(request.query, IMAGE_FILTERS)
  filters.requireOneOf('dangling', ['true', '1', 'false', '0'])
  const isInPeriod = await periodPredicate(components, filters)
  const images = await components.images.list()
  const newestFirst = images.toSorted((a, b) => b.createdAt.localeCompare(a.createdAt))
  const locate = localImageLocator(components)
  const selected = newestFirst.filter((image) => matches(image, filters) && isInPeriod(image))
  const usage = flag(request, 'shared-size') ? await measureImages(components) : undefined
  return json(
    selected.map((image) => ({
      ...imageJson(image, request.apiVersion, locate?.(image)),
      SharedSize: usage?.images.find(({ id }) => id === image.id)?.sharedBytes ?? -1,
    })),
  )
}

/** Builds the predicate for `before`, `since` and `until`. @throws NOT_FOUND, INVALID_ARGUMENT */
async function periodPredicate(
  { images, clock }: ApiComponents,
  filters: Filters,
): Promise<(image: ImageSummary) => boolean> {
  const createdMs = async (name: string): Promise<number> => {
    const image = await images.find(name)
    if (image === undefined) throw new SwarmError('NOT_FOUND', `No such image: ${name}`)
    return Date.parse(image.createdAt)
  }
  const before = await Promise.all(filters.values('before').map(createdMs))
  const since = await Promise.all(filters.values('since').map(createdMs))
  const isOld = prunePredicate(
    new Filters(new Map([['until', filters.values('until')]])),
    clock.wallMs(),
  )
  return (image) =>
    isOld(image) &&
    before.every((timeMs) => Date.parse(image.createdAt) < timeMs) &&
    since.every((timeMs) => Date.parse(image.createdAt) > timeMs)
}

function matches(image: ImageSummary, filters: Filters): boolean {
  const dangling = image.tags.length === 0
  return (
    filters.some('reference', (pattern) =>
      image.tags.some((tag) => matchesReference(tag, pattern)),
    ) &&
    filters.some('dangling', (value) => dangling === ['1', 'true'].includes(value)) &&
    filters.labels('label', image.labels)
  )
}

/** Docker's `reference` filter: a glob over the name with or without its tag. */
function matchesReference(tag: string, pattern: string): boolean {
  const parts = Array.from(pattern, (token) => wildcardPart(token, '/'))
  return [tag, repositoryOf(tag)].some((name) =>
    matchEnds(parts, name.split('')).includes(name.length),
  )
}

/**
 * Loads an image archive. Waits for the first progress line before sending the status, so that a
 * bad archive results in a 400 rather than a 200.
 */
async function load(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const tar = request.body
  const lines = components.images.load(tar, {
    signal: request.signal,
    requester: request.requester,
  })
  const iterator = lines[Symbol.asyncIterator]()
  const first = await iterator.next()
  return {
    type: 'stream',
    status: 200,
    contentType: 'application/json',
    chunks: loadLines(first, iterator),
  }
}

async function* loadLines(
  first: IteratorResult<string>,
  rest: AsyncIterator<string>,
): AsyncGenerator<string> {
  try {
    for (let next = first; next.done !== true; next = await rest.next()) {
      yield jsonLine({ stream: `${next.value}\n` })
    }
  } catch (error) {
    yield errorLine(error)
  }
}

async function save(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { name } = request.parameters
  const names = name === undefined ? request.query.getAll('names') : [name]
  if (names.length === 0) {
    throw new SwarmError('INVALID_ARGUMENT', 'images: specify at least one image to save')
  }
  const platform = normalisePlatform(request.query.get('platform') ?? '')
  const chunks = await components.imageCommands.save(names, { platform })
  return { type: 'stream', status: 200, contentType: 'application/x-tar', chunks }
}

/**
 * Normalises a platform to `os/architecture[/variant]`. Docker sends JSON such as
 * `{"os":"linux","architecture":"arm64"}`, whereas `skein` sends `linux/arm64`.
 */
function normalisePlatform(text: string): string | undefined {
  if (!text.startsWith('{')) return text === '' ? undefined : text
  try {
    const { os, architecture, variant } = platformSchema.parse(JSON.parse(text))
    return [os, architecture, ...(variant ? [variant] : [])].join('/')
  } catch (cause) {
    throw new SwarmError('INVALID_ARGUMENT', `invalid platform ${text}`, { cause })
  }
}

async function inspectImage(components: ApiComponents, request: ApiRequest): Promise<ImageDetails> {
  const name = await requireImage(components, request)
  const image = await components.imageCommands.inspect(name)
  if (image !== undefined) return image
  throw new SwarmError(
    'STORAGE_CORRUPT',
    `image ${name}: the stored copy is damaged; load or pull it again`,
  )
}

/** Returns the image name from the path. @throws NOT_FOUND with Docker's message */
async function requireImage(components: ApiComponents, request: ApiRequest): Promise<string> {
  const name = parameter(request, 'name')
  if ((await components.images.find(name)) !== undefined) return name
  throw new SwarmError('NOT_FOUND', `No such image: ${name}`)
}

/**
 * Tags an image. If services will not use the image, the response body contains a warning, which
 * Docker's clients ignore.
 */
async function tagImage(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const name = targetName(request)
  const source = await requireImage(components, request)
  const warnings = await components.imageCommands.tag(source, name, request.requester)
  return warnings.length === 0 ? empty(201) : json({ Warnings: warnings }, 201)
}

/** Builds the new name from `repo` and `tag`. The `tag` parameter overrides a tag in `repo`. */
export function targetName({ query }: ApiRequest): string {
  const repository = query.get('repo') ?? ''
  const version = query.get('tag') ?? ''
  const isFullReference = version === '' || repository.includes('@')
  return isFullReference ? repository : `${repositoryOf(repository)}:${version}`
}

/** `POST /images/create?fromSrc=-`: the body is a tar archive of the image's file system. */
export async function importImage(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { query, signal, requester } = request
  const source = query.get('fromSrc') ?? ''
  if (source !== '-') {
    const advice = `curl -L ${JSON.stringify(source)} | skein image import - NAME`
    throw new SwarmError(
      'UNIMPLEMENTED',
      `image import: importing from a URL is not supported; use ${advice}`,
    )
  }
  const tar = request.body
  return await progressStream(async (onStep) => {
    const { id, notes } = await components.imageCommands.import(tar, {
      name: targetName(request) || undefined,
      message: query.get('message') || undefined,
      changes: query.getAll('changes'),
      platform: normalisePlatform(query.get('platform') ?? ''),
      signal,
      requester,
    })
    for (const status of [...notes, id]) onStep({ status })
  })
}

async function remove(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const name = parameter(request, 'name')
  const removed = await removeImage(components, name, {
    force: flag(request, 'force'),
    requester: request.requester,
  })
  if ('type' in removed) return removed
  return json(removalJson(removed))
}

/** Removes only untagged images, unless the filter `dangling=false` is set. */
export async function pruneImages(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<{ ImagesDeleted: RemovalJson[] | null; SpaceReclaimed: number }>> {
  const filters = Filters.parse(request.query, ['dangling', ...PRUNE_FILTERS])
  filters.requireOneOf('dangling', ['true', '1', 'false', '0'])
  const { untagged, deleted, freedBytes } = await components.imageCommands.prune({
    isAll:
      filters.has('dangling') && filters.some('dangling', (value) => /^(?:false|0)$/.test(value)),
    matchesFilters: prunePredicate(filters, components.clock.wallMs()),
    withImagesInUse(work) {
      return components.lifecycle.withCreationPaused(() => work(imagesInUse(components)))
    },
    isInSwarm: components.swarm.status().state !== 'inactive',
    requester: request.requester,
  })
  components.events.emit(pruneEvent('image', freedBytes))
  const lines = removalJson({ untagged, deleted })
  return json({ ImagesDeleted: lines.length === 0 ? null : lines, SpaceReclaimed: freedBytes })
}

function removalJson(removed: RemovalResult): RemovalJson[] {
  return [
    ...removed.untagged.map((tag) => ({ Untagged: tag })),
    ...removed.deleted.map((digest) => ({ Deleted: digest })),
  ]
}

/** Removes an image. Like Docker, it returns 409 rather than 400 for an image that is in use. */
async function removeImage(
  components: ApiComponents,
  name: string,
  options: { readonly force: boolean; readonly requester: Requester },
): Promise<Reply | RemovalResult> {
  try {
    return await components.images.remove(name, { ...options, inUse: imagesInUse(components) })
  } catch (error) {
    if (isSwarmError(error, 'FAILED_PRECONDITION')) return errorJson(409, error.message)
    throw error
  }
}

/**
 * Returns the images used by this node's live tasks and containers, and by unfinished service
 * updates.
 */
export function imagesInUse(
  components: Pick<ApiComponents, 'context' | 'containers'>,
): ReadonlySet<string> {
  const context = components.context()
  const tasks = context?.store.find('tasks', 'nodeId', context.nodeId) ?? []
  const live = tasks.filter((task) => !isTerminal(task.status.state))
  const standalone = components.containers.list().flatMap(({ local }) => local?.imageId ?? [])
  const updates = context === undefined ? [] : unfinishedUpdates(context.store)
  const specs = [...live.map(({ spec }) => spec), ...updates.flatMap(({ templates }) => templates)]
  return new Set([...specs.map(({ ContainerSpec }) => ContainerSpec.Image), ...standalone])
}

async function distribution(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const name = parameter(request, 'name')
  const credentials = decodeRegistryAuth(request.registryAuth)
  const { signal } = request
  const options = { signal, credentials, lookup: lookupForNewImage(components) }
  const resolved = await resolveReference(components, name, options).catch((error: unknown) => {
    if (signal.aborted || !isUnresolvedError(error)) throw error
    throw new SwarmError('NOT_FOUND', errorText(error), { cause: error })
  })
  if (resolved === undefined) throw imageNotFound(`image ${name}`)
  const { mediaType = MANIFEST_MEDIA_TYPE, size = 0 } = resolved.manifest ?? {}
  return json({
    Descriptor: { mediaType, digest: resolved.digest, size },
    Platforms: resolved.platforms.map(({ os, architecture }) => ({ architecture, os })),
  })
}
