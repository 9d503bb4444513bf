/** `/skein/volumes/{name}/files`: saves a volume as a tar archive, or restores it from one. */
import type { ApiComponents } from '../components.ts'
import { onAnyNode } from './any-node.ts'
import { empty, json } from '../../http/reply.ts'
import { flag, parameter } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'

/**
 * Both routes require `change` access. Read-only users must not download a volume, because its
 * files may contain secrets.
 */
export function volumeFileRoutes({
  volumeFiles,
}: Pick<ApiComponents, 'volumeFiles'>): readonly Route[] {
  return [
    skeinRoute('GET /skein/volumes/{name}/files', 'change', async (request) => {
      const options = { pause: flag(request, 'pause'), signal: request.signal }
      const chunks = await volumeFiles.read(parameter(request, 'name'), options)
      return { type: 'stream', status: 200, contentType: 'application/x-tar', chunks }
    }),
    skeinRoute('POST /skein/volumes/{name}/files', 'change', async (request) => {
      const options = { mustBeNew: flag(request, 'create') }
      const Warnings = await volumeFiles.replace(parameter(request, 'name'), request.body, options)
      return Warnings.length === 0 ? empty(204) : json({ Warnings })
    }),
  ].flatMap(onAnyNode)
}
