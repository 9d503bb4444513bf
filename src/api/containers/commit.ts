/**
 * Implements `docker commit`. The image ends up on the node that received the request: if the
 * container runs elsewhere, that node creates an unnamed image, and this one fetches and names it.
 */
import { Readable } from 'node:stream'
import * as z from 'zod'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { ImageSettings } from '../../image/interfaces.ts'
import { auditContainerRequest } from '../access/audit-event.ts'
import { decode } from '../../http/decode.ts'
import { errorJson, json, type Reply } from '../../http/reply.ts'
import { flag, jsonBody, readBody, type ApiRequest } from '../../http/request.ts'
import { targetName } from '../images/image-routes.ts'
import type { ApiComponents } from '../components.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import type { RemoteContainers } from '../../containers/remote-containers.ts'
import { containerBody, type ContainerBody } from './schemas/container-body.ts'
import { isEmpty } from '../../base/json.ts'
import { containerEvent } from '../../containers/local-events.ts'

const remoteReply = z.object({ Id: z.string().optional(), message: z.string().optional() })

/** `POST /commit`. The optional body overrides the container's settings. */
export async function commit(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { query, signal, requester } = request
  const reference = query.get('container') ?? ''
  const body = decode(containerBody, (await jsonBody(request)) ?? {})
  const target = locate(components, reference)
  auditContainerRequest(components, { ...request, reference })
  if ('remote' in target)
    return await commitRemotely(components, target, { ...request, config: body })
  const pause = !query.has('pause') || flag(request, 'pause')
  const name = targetName(request)
  const comment = query.get('comment') ?? ''
  await using layer = await components.operations.openLayer(target, { pause })
  const { id, notes } = await components.imageCommands.commit(layer.tar, {
    base: layer.image,
    settings: [containerSettings(target), toImageSettings(body)],
    changes: query.getAll('changes'),
    name: name || undefined,
    message: comment,
    author: query.get('author') ?? '',
    signal,
    requester,
  })
  components.events.emit(containerEvent(target, 'commit', { comment, imageID: id, imageRef: name }))
  return committed(id, notes)
}

/** `Warnings` is a Skein extension, which Docker's clients ignore. */
function committed(id: string, warnings: readonly string[]): Reply {
  return json({ Id: id, ...(warnings.length > 0 && { Warnings: warnings }) }, 201)
}

interface RemoteContainer {
  readonly remote: RemoteContainers
  readonly id: string
  readonly nodeId: string
}

/** @throws NOT_FOUND, INVALID_ARGUMENT */
function locate(components: ApiComponents, reference: string): NodeContainer | RemoteContainer {
  const { containers, remoteContainers: remote } = components
  try {
    return containers.find(reference)
  } catch (error) {
    const found = isSwarmError(error, 'NOT_FOUND') ? remote?.find(reference) : undefined
    if (remote === undefined || found === undefined) throw error
    const isLocal = found.nodeId === components.context()?.nodeId
    return isLocal ? containers.find(found.id) : { remote, ...found }
  }
}

async function commitRemotely(
  components: ApiComponents,
  { remote, id, nodeId }: RemoteContainer,
  request: ApiRequest & { readonly config: ContainerBody },
): Promise<Reply> {
  const { signal, requester } = request
  const query = new URLSearchParams(request.query)
  query.set('container', id)
  for (const key of ['repo', 'tag']) query.delete(key)
  const reply = await remote.forward(nodeId, {
    method: 'POST',
    path: `/v${request.apiVersion}/commit?${query.toString()}`,
    headers: { 'content-type': 'application/json' },
    body: Readable.from([Buffer.from(JSON.stringify(request.config))]),
    caller: { user: requester.user, access: 'change' },
    signal,
  })
  if (reply.type !== 'bytes') throw new SwarmError('UNAVAILABLE', 'commit: malformed response')
  const text = Buffer.from(await readBody(Readable.from(reply.chunks ?? []))).toString()
  const { Id: imageId, message = text } = decode(remoteReply, JSON.parse(text))
  if (imageId === undefined) return errorJson(reply.status, message)
  await components.images.ensure(imageId, { signal })
  const name = targetName(request)
  const commands = components.imageCommands
  return committed(imageId, name === '' ? [] : await commands.tag(imageId, name, requester))
}

/**
 * Returns the settings that the container adds to its image's. A service's environment is left out:
 * the swarm keeps it encrypted, whereas images are stored and shared in the clear.
 */
function containerSettings({ local, task }: NodeContainer): ImageSettings {
  if (local !== undefined) return toImageSettings(decode(containerBody, local.asked.config))
  const { Command, Args, Dir, User, Labels, StopSignal, Healthcheck } = task.spec.ContainerSpec
  const config = { Entrypoint: Command, Cmd: Args, WorkingDir: Dir, User, Labels }
  return toImageSettings(
    decode(containerBody, withoutUndefined({ ...config, StopSignal, Healthcheck })),
  )
}

/** Keeps the settings that an image can hold. Clients send unset ones as empty values. */
function toImageSettings(config: ContainerBody): ImageSettings {
  const { Env, Labels, ExposedPorts, Volumes, Healthcheck } = config
  const entrypoint = toList(config.Entrypoint)
  return withoutUndefined({
    Env,
    Labels,
    ExposedPorts,
    Volumes,
    Healthcheck:
      Healthcheck &&
      Object.fromEntries(Object.entries(Healthcheck).filter(([, value]) => !isEmpty(value))),
    // `--entrypoint ""` clears the image's entrypoint.
    Entrypoint: entrypoint?.join() === '' ? [] : entrypoint,
    Cmd: toList(config.Cmd),
    Shell: toList(config.Shell),
    OnBuild: toList(config.OnBuild),
    User: config.User || undefined,
    WorkingDir: config.WorkingDir || undefined,
    StopSignal: config.StopSignal || undefined,
  })
}

function toList(value: string | readonly string[] = []): string[] | undefined {
  const list = [value].flat()
  return list.length === 0 ? undefined : list
}
