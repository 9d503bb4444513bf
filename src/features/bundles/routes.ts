/**
 * `/skein/bundles`, a Skein extension: verifies a bundle's manifest and records it as applied. The
 * client then deploys the stack through the ordinary routes.
 */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { byName } from '../../base/wording.ts'
import { features, requiredFormat } from '../../store/features.ts'
import type { AppliedBundle } from '../../store/tables/bundles.ts'
import { TRUST_REPOSITORY_ID } from '../../store/tables/trust.ts'
import type { BundleAcceptance } from '../../trust/tuf/bundles.ts'
import { requireManager, requireWriter } from '../../api/access/manager.ts'
import { json, type JsonReply } from '../../http/reply.ts'
import { readBody, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../../api/components.ts'
import { repositoryFiles, repositoryJson } from '../../trust/tuf/repository-json.ts'
import type { AppliedBundleJson, BundleCheckJson } from './api-types.ts'

/** A manifest holds the stack's files, and may have 16 MiB. */
const BODY_BYTES_MAX = 32 * 1024 * 1024

const offerSchema = z.object({
  Manifest: z.string(),
  Repository: z.object({
    Roots: z.array(z.string()).readonly(),
    Timestamp: z.string(),
    Snapshot: z.string(),
    Targets: z.string(),
  }),
  Root: z.string().optional(),
  AllowOlder: z.boolean().optional(),
  Incomplete: z.boolean().optional(),
})

export function bundleRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/bundles', 'read', () => list(components)),
    skeinRoute('POST /skein/bundles', 'change', (request) => accept(components, request)),
    skeinRoute('POST /skein/bundles/check', 'change', async (request) => {
      return (await check(components, request)).reply
    }),
  ]
}

function list(components: ApiComponents): JsonReply<readonly AppliedBundleJson[]> {
  const applied = requireManager(components).store.list('bundles')
  return json(applied.toSorted((a, b) => byName(a.name, b.name)).map(appliedJson))
}

async function accept(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<BundleCheckJson>> {
  const minimumFormat = requiredFormat('bundles')
  const { propose } = requireWriter(components, request, { minimumFormat })
  const { actions, reply } = await check(components, request)
  if (actions.length > 0) await propose(actions)
  return reply
}

async function check(
  components: ApiComponents,
  request: ApiRequest,
): Promise<Pick<BundleAcceptance, 'actions'> & { readonly reply: JsonReply<BundleCheckJson> }> {
  const { store } = requireManager(components)
  const { Manifest, Repository, Root, AllowOlder = false, Incomplete } = await readOffer(request)
  // Every dry run loads these routes, and the TUF libraries are large.
  const { acceptBundle } = await import('../../trust/tuf/bundles.ts')
  const files = repositoryFiles(Repository)
  const isIncomplete = Incomplete === true && features(store).incompleteBundles
  const offer = { manifest: Manifest, files, root: Root, allowsOlder: AllowOlder, isIncomplete }
  const keepsPrevious = features(store).deployments
  const accepted = acceptBundle(store, { ...offer, keepsPrevious }, components.clock.wallMs())
  const { actions, applied, repository, warnings } = accepted
  const reply = json<BundleCheckJson>({
    Applied: applied === undefined ? null : appliedJson(applied),
    TrustVersions: [store.get('trust', TRUST_REPOSITORY_ID)?.version ?? 0, repository.version],
    Repository: repositoryJson(repository.files),
    Warnings: warnings,
  })
  return { actions, reply }
}

async function readOffer(request: ApiRequest): Promise<z.output<typeof offerSchema>> {
  const bytes = await readBody(request.body, BODY_BYTES_MAX)
  try {
    return offerSchema.parse(JSON.parse(Buffer.from(bytes).toString('utf8')))
  } catch (cause) {
    const message = 'request body: expected {"Manifest": "…", "Repository": {…}}'
    throw new SwarmError('INVALID_ARGUMENT', message, { cause })
  }
}

function appliedJson({
  name,
  version,
  digest,
  meta,
  isIncomplete,
}: AppliedBundle): AppliedBundleJson {
  return {
    Name: name,
    Version: version,
    Digest: digest,
    AppliedAt: meta.updatedAt,
    Incomplete: isIncomplete,
  }
}
