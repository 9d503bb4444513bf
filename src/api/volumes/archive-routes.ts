/** Saves a volume as a tar archive, restores it from one, or replaces single files in it. */
import type { ApiComponents } from '../components.ts'
import { onAnyNode } from './any-node.ts'
import { editsBody } from './volume-schema.ts'
import { decode } from '../../http/decode.ts'
import { empty, json } from '../../http/reply.ts'
import { flag, jsonBody, parameter } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'

/**
 * These routes require `change` access. Read-only users must not download a volume, because its
 * files may contain secrets.
 */
export function volumeFileRoutes({
  volumeFiles,
  events,
}: Pick<ApiComponents, 'volumeFiles' | 'events'>): readonly Route[] {
  return [
    skeinRoute('GET /skein/volumes/{name}/files', 'change', async (request) => {
      const options = { pause: flag(request, 'pause'), signal: request.signal }
      const chunks = await volumeFiles.read(parameter(request, 'name'), options)
      return { type: 'stream', status: 200, contentType: 'application/x-tar', chunks }
    }),
    skeinRoute('POST /skein/volumes/{name}/files', 'change', async (request) => {
      const options = { mustBeNew: flag(request, 'create') }
      const id = parameter(request, 'name')
      const Warnings = await volumeFiles.replace(id, request.body, options)
      // With `create`, a deployment gives a new volume its first files.
      if (!options.mustBeNew) events.emit({ type: 'volume', action: 'restore', id, attributes: {} })
      return Warnings.length === 0 ? empty(204) : json({ Warnings })
    }),
    skeinRoute('POST /skein/volumes/{name}/edits', 'change', async (request) => {
      const { Files: edits } = decode(editsBody, await jsonBody(request))
      return json(await volumeFiles.edit(parameter(request, 'name'), edits))
    }),
  ].flatMap(onAnyNode)
}
