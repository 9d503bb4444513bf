/**
 * Reads and changes the SPIFFE authority. Any manager can mark its roots as retiring, in the same
 * transaction as the reason for it. The leader then replaces them (`features/spiffe/`).
 */
import type { Clock } from '../base/clock.ts'
import { identifierFrom } from '../base/identifiers.ts'
import type { StoredObject } from './table-definition.ts'
import type {
  AuthorityRoot,
  IdentityAuthority,
  IdentitySettings,
  Urgency,
} from './tables/identity-authority.ts'
import type { Action } from './transactions/transaction.ts'
import type { StoreView } from './view.ts'
import { untilStore } from './until-store.ts'

const AUTHORITY_ID = identifierFrom('identity authority', '')

/** Nodes renew at half of this, so a site can be offline for at least 45 days. */
const DEFAULT_LIFETIME_MS = 90 * 24 * 3_600_000

/** Covers both steps of an urgent rotation and a leader election. */
const URGENT_ROTATION_TIMEOUT_MS = 20_000

export function readAuthority(store: Pick<StoreView, 'get'>): IdentityAuthority | undefined {
  return store.get('identityAuthority', AUTHORITY_ID)
}

export function signerOf({ roots, signerId }: IdentityAuthority): AuthorityRoot | undefined {
  return roots.find(({ id }) => id === signerId)
}

/** Whether the bundle still has a root that must stop being trusted as soon as possible. */
export function isUrgent({ roots }: IdentityAuthority): boolean {
  return roots.some(({ retiring }) => retiring === 'urgent')
}

/** Returns the stored settings, or the defaults if the swarm has no authority yet. */
export function identitySettings(store: Pick<StoreView, 'get' | 'cluster'>): IdentitySettings {
  const trustDomain = `${store.cluster()?.id}.skein`
  return readAuthority(store)?.spec ?? { trustDomain, lifetimeMs: DEFAULT_LIFETIME_MS }
}

/** Returns the action that changes the authority, or creates it with the default settings. */
export function writeAuthority(
  store: Pick<StoreView, 'get' | 'cluster'>,
  change: Partial<Omit<IdentityAuthority, keyof StoredObject>>,
): Action {
  const stored = readAuthority(store)
  const table = 'identityAuthority'
  if (stored === undefined) {
    const empty = { id: AUTHORITY_ID, spec: identitySettings(store), roots: [], signerId: '' }
    return { type: 'create', table, object: { ...empty, ...change } }
  }
  const { meta, ...authority } = stored
  return { type: 'update', table, object: { ...authority, ...change }, version: meta.version }
}

/**
 * Returns the actions that start a rotation, or none if the swarm has no authority. Every root that
 * has signed is retired. If the private keys were exposed, the next root is discarded as well.
 */
export function retireRoots(
  store: Pick<StoreView, 'get' | 'cluster'>,
  { urgency, areKeysExposed }: { readonly urgency: Urgency; readonly areKeysExposed: boolean },
): readonly Action[] {
  const authority = readAuthority(store)
  if (authority === undefined) return []
  const roots = authority.roots.flatMap((root): readonly AuthorityRoot[] => {
    const isNext = root.id !== authority.signerId && root.retiring === undefined
    if (isNext) return areKeysExposed ? [] : [root]
    return [root.retiring === 'urgent' ? root : { ...root, retiring: urgency }]
  })
  return [writeAuthority(store, { roots })]
}

/** Waits until the urgently retired roots have left the bundle. Returns false after a timeout. */
export function waitForUrgentRotation(components: {
  readonly store: Pick<StoreView, 'get' | 'onCommit'>
  readonly clock: Clock
}): Promise<boolean> {
  return untilStore(components, URGENT_ROTATION_TIMEOUT_MS, () => {
    const authority = readAuthority(components.store)
    return authority === undefined || !isUrgent(authority)
  })
}

/** Returns a root's public key for tokens as a JWK, in the form that SPIFFE bundles use. */
export function tokenJwk({
  id,
  tokenKey,
}: AuthorityRoot): Readonly<Record<'use' | 'kid' | 'kty' | 'crv' | 'x' | 'y', string>> {
  return { use: 'jwt-svid', kid: id, kty: 'EC', crv: 'P-256', ...tokenKey }
}
