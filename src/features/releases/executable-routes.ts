/** `/skein/executables`, a Skein extension: uploads an executable of a signed release. */
import { invalidArgument, SwarmError } from '../../base/errors.ts'
import { isDigest, type Digest } from '../../image/oci/digest.ts'
import { assertReleaseAccepted } from '../../trust/tuf/releases.ts'
import { requireManager } from '../../api/access/manager.ts'
import { empty, json } from '../../http/reply.ts'
import { parameter, readBody, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../../api/components.ts'
import type { ReleaseComponents } from './feature.ts'
import type { Uploads } from './uploads.ts'

const BASES_MAX = 8

export function executableRoutes(components: ApiComponents & ReleaseComponents): readonly Route[] {
  return [
    // It needs write access, because it makes the node index its executables.
    skeinRoute('GET /skein/executables/{digest}', 'change', async (request) => {
      const digest = parameter(request, 'digest')
      const uploads = await components.executableUploads()
      if (isDigest(digest) && uploads.has(digest)) return empty(204)
      throw new SwarmError('NOT_FOUND', `executable ${digest} is not on this node`)
    }),
    skeinRoute('POST /skein/executables/{digest}/index', 'change', async (request) => {
      const { digest, uploads } = await admit(components, request)
      const index = await readBody(request.body)
      for (const base of basesOf(request)) await uploads.fetchBase(base, request.signal)
      const held = await uploads.begin(digest, index)
      const Held = held === undefined ? null : Buffer.from(held).toString('base64')
      return json({ Held })
    }),
    skeinRoute('POST /skein/executables/{digest}/chunks', 'change', async (request) => {
      const { digest, uploads } = await admit(components, request)
      await uploads.finish(digest, request.body)
      return empty(204)
    }),
  ]
}

function basesOf({ query }: ApiRequest): readonly Digest[] {
  const bases = query.getAll('base')
  if (bases.length <= BASES_MAX && bases.every(isDigest)) return bases
  throw invalidArgument(`executable: base must be a SHA-256 digest, at most ${BASES_MAX} times`)
}

/** Nothing is stored unless it is signed. */
async function admit(
  components: ApiComponents & ReleaseComponents,
  request: ApiRequest,
): Promise<{ readonly digest: Digest; readonly uploads: Uploads }> {
  const { store } = requireManager(components)
  const digest = parameter(request, 'digest')
  const [version, architecture] = [request.query.get('version'), request.query.get('architecture')]
  if (!isDigest(digest) || version === null || architecture === null) {
    const message = 'executable: a SHA-256 digest, a version and an architecture are required'
    throw invalidArgument(message)
  }
  assertReleaseAccepted(
    store,
    { version, digests: { [architecture]: digest } },
    { nowMs: components.clock.wallMs(), runningVersion: components.describe().engineVersion },
  )
  return { digest, uploads: await components.executableUploads() }
}
