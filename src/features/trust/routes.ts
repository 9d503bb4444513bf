/** `/skein/trust`, a Skein extension: reads and replaces the swarm's TUF repository. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { LookupOptions, ResolvedImage } from '../../image/interfaces.ts'
import { parseReference } from '../../image/oci/reference.ts'
import { verifySignatures } from '../../policy/admission/signatures.ts'
import { POLICY_ID } from '../../store/tables/policy.ts'
import { TRUST_REPOSITORY_ID } from '../../store/tables/trust.ts'
import { acceptUpdate } from '../../trust/tuf/accept-update.ts'
import { requireManager, requireWriter } from '../../api/access/manager.ts'
import { decode } from '../../http/decode.ts'
import { empty, json, type JsonReply, type EmptyReply } from '../../http/reply.ts'
import { jsonBody, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { decodeRegistryAuth } from '../../api/images/registry-auth.ts'
import type { ApiComponents } from '../../api/components.ts'
import { lookupForNewImage } from '../../api/services/image-lookup.ts'
import { resolveReference } from '../../api/services/image-pin.ts'
import { repositoryFiles, repositoryJson } from '../../trust/tuf/repository-json.ts'
import type { ResolvedJson, TrustJson, VerificationJson } from './api-types.ts'

const updateBody = z.looseObject({
  Roots: z.array(z.string()),
  Timestamp: z.string(),
  Snapshot: z.string(),
  Targets: z.string(),
  BaseVersion: z.int().optional(),
})

export function trustRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/trust', 'read', () => show(components)),
    skeinRoute('POST /skein/trust', 'change', (request) => update(components, request)),
    skeinRoute('DELETE /skein/trust', 'change', (request) => reset(components, request)),
    skeinRoute('GET /skein/trust/resolve', 'read', (request) => resolve(components, request)),
    skeinRoute('GET /skein/trust/verify', 'read', (request) => verify(components, request)),
  ]
}

function show(components: ApiComponents): JsonReply<TrustJson> {
  const stored = requireManager(components).store.get('trust', TRUST_REPOSITORY_ID)
  return json({ Repository: stored ? repositoryJson(stored.files) : null })
}

async function update(components: ApiComponents, request: ApiRequest): Promise<EmptyReply> {
  const { store, propose } = requireWriter(components, request)
  const body = decode(updateBody, await jsonBody(request))
  const files = repositoryFiles(body)
  const stored = store.get('trust', TRUST_REPOSITORY_ID)
  if (isDeepStrictEqual(stored?.files, files)) return empty()
  if (body.BaseVersion !== undefined && body.BaseVersion !== (stored?.version ?? 0)) {
    throw new SwarmError('OUT_OF_SEQUENCE', 'trust repository: update out of sequence')
  }
  await propose([acceptUpdate(store, files, components.clock.wallMs())])
  return empty()
}

async function reset(components: ApiComponents, request: ApiRequest): Promise<EmptyReply> {
  const { store, propose } = requireWriter(components, request)
  if (store.get('trust', TRUST_REPOSITORY_ID) === undefined) {
    throw new SwarmError('NOT_FOUND', 'the swarm has no trust repository')
  }
  await propose([{ type: 'remove', table: 'trust', id: TRUST_REPOSITORY_ID }])
  return empty(204)
}

async function resolve(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<ResolvedJson>> {
  requireManager(components)
  const { digest, source, origin } = await resolveImage(components, request)
  const Unconfirmed = origin !== undefined
  return json({ Digest: digest, Source: source, Unconfirmed })
}

async function verify(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<VerificationJson>> {
  const { store } = requireManager(components)
  const image = request.query.get('image') ?? ''
  const reference = parseReference(image)
  const digest = reference.digest ?? (await resolveImage(components, request)).digest
  const tag = reference.tag ?? (reference.digest === undefined ? 'latest' : undefined)
  const { images, clock } = components
  const verdict = await verifySignatures(
    { store, images },
    { name: reference.name, tag, digest, reference: image },
    store.get('policies', POLICY_ID)?.spec.admission.signatures?.cosignKeys ?? [],
    { ...lookupOptions(components, request), nowMs: clock.wallMs(), acceptsSuperseded: false },
  )
  return json({
    Image: image,
    Digest: digest,
    Verified: verdict.kind === 'signed',
    Detail: verdict.kind === 'signed' ? verdict.signer : verdict.reason,
  })
}

async function resolveImage(
  components: ApiComponents,
  request: ApiRequest,
): Promise<ResolvedImage> {
  const image = request.query.get('image') ?? ''
  const resolved = await resolveReference(components, image, lookupOptions(components, request))
  if (resolved !== undefined) return resolved
  const advice = 'load or pull it first, or give its digest: NAME:TAG@sha256:…'
  throw new SwarmError('NOT_FOUND', `image ${image} was not found on any reachable node; ${advice}`)
}

function lookupOptions(
  components: ApiComponents,
  { signal, registryAuth }: ApiRequest,
): LookupOptions & { readonly signal: AbortSignal } {
  const credentials = decodeRegistryAuth(registryAuth)
  return { signal, credentials, lookup: lookupForNewImage(components) }
}
