/**
 * `/skein/packs/*`, a Skein extension: exports and imports images as chunks, for bundles. These
 * routes can do what `save` and `load` can, so they need the same access.
 */
import { SwarmError } from '../../base/errors.ts'
import type { ImagePacks, ImportOptions } from '../../image/packs/interfaces.ts'
import { json } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../../api/components.ts'
import { lookupForNewImage } from '../../api/services/image-lookup.ts'
import { decodeRegistryAuth } from '../../api/images/registry-auth.ts'

export interface PackComponents {
  readonly imagePacks: () => Promise<ImagePacks>
}

export function packRoutes(components: ApiComponents & PackComponents): readonly Route[] {
  const { imagePacks: packs } = components
  return [
    skeinRoute('POST /skein/packs/prepare', 'change', async ({ query, signal, registryAuth }) => {
      const options = {
        platforms: query.getAll('platform'),
        credentials: decodeRegistryAuth(registryAuth),
        lookup: lookupForNewImage(components),
        signal,
      }
      return json(await (await packs()).prepare(query.get('image') ?? '', options))
    }),
    skeinRoute('POST /skein/packs/export', 'change', async ({ body }) => {
      const chunks = await (await packs()).export(body)
      return { type: 'stream', status: 200, contentType: 'application/octet-stream', chunks }
    }),
    skeinRoute('POST /skein/packs/check', 'change', async (request) =>
      json(await (await packs()).check(request.body, importOptions(request))),
    ),
    skeinRoute('POST /skein/packs/import', 'change', async (request) => {
      const options = { ...importOptions(request), requester: request.requester }
      return json({ warnings: await (await packs()).import(request.body, options) })
    }),
  ]
}

function importOptions({ query, signal, key }: ApiRequest): ImportOptions {
  const size = query.get('frameBytes') ?? ''
  if (!/^\d{1,15}$/.test(size)) {
    throw new SwarmError('INVALID_ARGUMENT', `frameBytes: "${size}" is not a number of bytes`)
  }
  const source = query.get('source') === 'channel' ? 'channel' : undefined
  const admitNames = key?.claimImages.bind(key)
  return {
    base: query.get('base') || undefined,
    source,
    frameBytes: Number(size),
    signal,
    admitNames,
  }
}
