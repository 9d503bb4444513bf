/** The changes that users can make to the SPIFFE authority. */
import { preconditionError } from '../../../base/errors.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import { byName, nameList } from '../../../base/wording.ts'
import { spiffeId } from '../../../store/specs/spiffe-id.ts'
import {
  identitySettings,
  readAuthority,
  retireRoots,
  writeAuthority,
} from '../../../store/spiffe-authority.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import type { StoreView } from '../../../store/view.ts'

/** Returns the services that have an identity, and their SPIFFE IDs. */
export function servicesWithIdentities(
  store: StoreView,
): readonly { readonly name: string; readonly id: string }[] {
  const { trustDomain } = identitySettings(store)
  return store
    .list('services')
    .flatMap(({ spec }) => {
      const path = spec.TaskTemplate.RunOptions?.identity
      return path === undefined ? [] : [{ name: spec.Name, id: spiffeId(trustDomain, path) }]
    })
    .toSorted((a, b) => byName(a.name, b.name))
}

/**
 * A root names its trust domain, so a new trust domain gets new roots.
 * @throws FAILED_PRECONDITION if that would change the ID of a service
 */
export function updateIdentitySettings(
  store: StoreView,
  change: { readonly trustDomain?: string | undefined; readonly lifetimeMs?: number | undefined },
): readonly Action[] {
  const current = identitySettings(store)
  const spec = { ...current, ...withoutUndefined(change) }
  if (spec.trustDomain === current.trustDomain) return [writeAuthority(store, { spec })]
  const names = servicesWithIdentities(store).map(({ name }) => name)
  if (names.length === 0) return [writeAuthority(store, { spec, roots: [], signerId: '' })]
  throw preconditionError(
    'the trust domain cannot change while services use it, because their peers would reject the ' +
      `new IDs. First remove the label skein.identity from: ${nameList(names)}`,
  )
}

/** @throws FAILED_PRECONDITION if a rotation is in progress */
export function planRotation(store: StoreView): readonly Action[] {
  if (readAuthority(store)?.roots.some(({ retiring }) => retiring) !== true) {
    return retireRoots(store, { urgency: 'planned', areKeysExposed: false })
  }
  throw preconditionError(
    'a rotation is already in progress. To see what it is waiting for, run `skein identity show`. ' +
      'To replace all roots now, use --force',
  )
}
