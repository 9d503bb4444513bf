/** Implements `docker cp` in both directions and `docker export`, and routes `docker commit`. */
import { wallTimeText } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ContainerFile, NodeContainer } from '../../containers/interfaces.ts'
import type { ApiComponents } from '../components.ts'
import { empty, type Reply } from '../../http/reply.ts'
import { flag, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { containerEvent } from '../../containers/local-events.ts'

const TAR = 'application/x-tar'

/**
 * Returns the file routes. They all require full access, even for reading, because files may
 * contain secrets.
 */
export function containerFileRoutes(components: ApiComponents): readonly Route[] {
  const { operations, containers, events } = components
  const find = (request: ApiRequest): NodeContainer => containers.find(parameter(request, 'name'))
  return [
    route('GET', '/containers/{name}/archive', 'change', (request) =>
      copyOut(components, find(request), request),
    ),
    route('PUT', '/containers/{name}/archive', 'change', async (request) => {
      const container = find(request)
      await operations.write(container, pathParameter(request), {
        tar: request.body,
        noOverwriteDirNonDir: flag(request, 'noOverwriteDirNonDir'),
        ownedByUser: flag(request, 'copyUIDGID'),
      })
      events.emit(containerEvent(container, 'extract-to-dir'))
      return empty()
    }),
    route('GET', '/containers/{name}/export', 'change', (request) => {
      const container = find(request)
      const chunks = operations.read(container)
      events.emit(containerEvent(container, 'export'))
      return { type: 'stream', status: 200, contentType: 'application/octet-stream', chunks }
    }),
    route('POST', '/commit', 'change', async (request) => {
      const { commit } = await import('./commit.ts')
      return await commit(components, request)
    }),
  ]
}

async function copyOut(
  { operations, events }: ApiComponents,
  container: NodeContainer,
  request: ApiRequest,
): Promise<Reply> {
  const path = pathParameter(request)
  const headers = {
    'Content-Type': TAR,
    'X-Docker-Container-Path-Stat': encodeStatHeader(await operations.stat(container, path)),
  }
  const chunks = request.method === 'HEAD' ? undefined : operations.read(container, path)
  if (chunks !== undefined) events.emit(containerEvent(container, 'archive-path'))
  return { type: 'bytes', status: 200, headers, chunks }
}

/** @throws INVALID_ARGUMENT */
function pathParameter({ query }: ApiRequest): string {
  const path = query.get('path') ?? ''
  if (path !== '') return path
  throw new SwarmError('INVALID_ARGUMENT', "missing parameter: 'path'")
}

/** Maps the file type bits of stat(2) to those of Go's `fs.FileMode`. */
const GO_FILE_TYPES: ReadonlyMap<number, number> = new Map([
  [0o040000, 0x8000_0000],
  [0o120000, 0x0800_0000],
  [0o060000, 0x0400_0000],
  [0o020000, 0x0420_0000],
  [0o010000, 0x0200_0000],
  [0o140000, 0x0100_0000],
])
const GO_MODE_FLAGS = [
  [0o4000, 0x0080_0000],
  [0o2000, 0x0040_0000],
  [0o1000, 0x0010_0000],
] as const

function encodeStatHeader({
  name,
  sizeBytes,
  mode,
  modifiedMs,
  linkTarget,
}: ContainerFile): string {
  const flags = GO_MODE_FLAGS.filter(([bit]) => (mode & bit) !== 0).map(([, flagBit]) => flagBit)
  const kind = GO_FILE_TYPES.get(mode & 0o170000) ?? 0
  const goMode = flags.reduce((sum, bit) => sum + bit, kind + (mode & 0o777))
  const stat = { name, size: sizeBytes, mode: goMode, mtime: wallTimeText(modifiedMs), linkTarget }
  return Buffer.from(JSON.stringify(stat)).toString('base64')
}
