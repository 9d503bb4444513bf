/** `/skein/identity`, a Skein extension: the settings, roots and bundle of the SPIFFE authority. */
import { X509Certificate } from 'node:crypto'
import * as z from 'zod'
import { preconditionError } from '../../base/errors.ts'
import { byName } from '../../base/wording.ts'
import {
  planRotation,
  servicesWithIdentities,
  updateIdentitySettings,
} from './authority/changes.ts'
import { isTrustDomain } from '../../store/specs/spiffe-id.ts'
import {
  identitySettings,
  isUrgent,
  readAuthority,
  retireRoots,
  tokenJwk,
  waitForUrgentRotation,
} from '../../store/spiffe-authority.ts'
import type { AuthorityRoot, IdentityAuthority } from '../../store/tables/identity-authority.ts'
import type { StoreView } from '../../store/view.ts'
import { untilStore } from '../../store/until-store.ts'
import { requireManager, requireWriter } from '../../api/access/manager.ts'
import { decode } from '../../http/decode.ts'
import { json, type JsonReply } from '../../http/reply.ts'
import { flag, jsonBody, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../../api/components.ts'
import type { IdentityJson, SpiffeBundleJson } from './api-types.ts'
import { NS_PER_MS } from '../../base/numbers.ts'

const LIFETIME_RULE = 'must be between 10 seconds and 3650 days'

/** How often outside systems should fetch the bundle. */
const REFRESH_HINT_SECONDS = 60

/** How long a request waits for the leader to generate the first roots. */
const CREATION_TIMEOUT_MS = 10_000

const updateBody = z.strictObject({
  TrustDomain: z
    .string()
    .transform(normaliseTrustDomain)
    .refine(
      isTrustDomain,
      'must be a name such as example.org, with at most 255 letters, digits, dots, dashes and underscores',
    )
    .optional(),
  Lifetime: z
    .number()
    .min(10e9, LIFETIME_RULE)
    .max(3_650 * 86_400e9, LIFETIME_RULE)
    .optional(),
})

export interface IdentityComponents {
  /** Returns the IDs of the nodes that a rotation is waiting for. */
  laggingNodes(): Promise<readonly string[]>
}

type Components = ApiComponents & IdentityComponents

export function identityRoutes(components: Components): readonly Route[] {
  return [
    skeinRoute('GET /skein/identity', 'read', () => show(components)),
    skeinRoute('GET /skein/identity/bundle', 'read', () => bundle(components)),
    skeinRoute('POST /skein/identity/update', 'change', (request) => update(components, request)),
    skeinRoute('POST /skein/identity/rotate', 'change', (request) => rotate(components, request)),
  ]
}

/** Accepts a trust domain as users paste it, such as `spiffe://Example.org/`. */
function normaliseTrustDomain(text: string): string {
  return text
    .trim()
    .toLowerCase()
    .replaceAll(/^spiffe:\/\/|\/$/g, '')
}

async function show(components: Components): Promise<JsonReply<IdentityJson>> {
  const { store } = requireManager(components)
  const { trustDomain, lifetimeMs } = identitySettings(store)
  const authority = readAuthority(store)
  const Rotation = rotationOf(authority)
  const lagging = Rotation === 'none' ? [] : await components.laggingNodes()
  return json({
    TrustDomain: trustDomain,
    Lifetime: lifetimeMs * NS_PER_MS,
    Roots: authority?.roots.map((root) => rootJson(root, authority)) ?? [],
    Rotation,
    WaitingFor: lagging
      .map((id) => store.get('nodes', id)?.description.hostname ?? id)
      .toSorted(byName),
    Services: servicesWithIdentities(store).map(({ name, id }) => ({ Name: name, SpiffeID: id })),
  })
}

function rotationOf(authority: IdentityAuthority | undefined): IdentityJson['Rotation'] {
  if (authority?.roots.some(({ retiring }) => retiring) !== true) return 'none'
  return isUrgent(authority) ? 'urgent' : 'planned'
}

function rootJson(
  { id, certificate, retiring }: AuthorityRoot,
  { signerId }: IdentityAuthority,
): IdentityJson['Roots'][number] {
  const otherState = retiring === undefined ? 'next' : 'retiring'
  const Fingerprint = new X509Certificate(certificate).fingerprint256
  return { ID: id, State: id === signerId ? 'signing' : otherState, Fingerprint }
}

function bundle(components: Components): JsonReply<SpiffeBundleJson> {
  const { roots, meta } = expectAuthority(requireManager(components).store)
  const certificateKeys = roots.map(({ certificate }) => ({
    use: 'x509-svid',
    ...new X509Certificate(certificate).publicKey.export({ format: 'jwk' }),
    x5c: [Buffer.from(certificate).toString('base64')],
  }))
  return json({
    spiffe_sequence: meta.version,
    spiffe_refresh_hint: REFRESH_HINT_SECONDS,
    keys: [...certificateKeys, ...roots.map(tokenJwk)],
  })
}

/** Creates the authority if necessary, so that its bundle can be handed out in advance. */
async function update(
  components: Components,
  request: ApiRequest,
): Promise<JsonReply<IdentityJson>> {
  const { store, change } = requireWriter(components, request)
  const { TrustDomain, Lifetime } = decode(updateBody, await jsonBody(request))
  const lifetimeMs = Lifetime === undefined ? undefined : Math.round(Lifetime / NS_PER_MS)
  await change(() => updateIdentitySettings(store, { trustDomain: TrustDomain, lifetimeMs }))
  const { clock } = components
  await untilStore({ store, clock }, CREATION_TIMEOUT_MS, () => hasRoots(readAuthority(store)))
  return await show(components)
}

async function rotate(
  components: Components,
  request: ApiRequest,
): Promise<JsonReply<IdentityJson>> {
  const { store, change } = requireWriter(components, request)
  expectAuthority(store)
  if (flag(request, 'force')) {
    await change(() => retireRoots(store, { urgency: 'urgent', areKeysExposed: true }))
    await waitForUrgentRotation({ store, clock: components.clock })
  } else {
    await change(() => planRotation(store))
  }
  return await show(components)
}

function hasRoots(authority: IdentityAuthority | undefined): boolean {
  return authority !== undefined && authority.roots.length > 0
}

function expectAuthority(store: StoreView): IdentityAuthority {
  const authority = readAuthority(store)
  if (authority !== undefined && hasRoots(authority)) return authority
  throw preconditionError(
    'the swarm has no identity authority yet. Give a service the label skein.identity=on, or run: ' +
      'skein identity update --trust-domain NAME',
  )
}
