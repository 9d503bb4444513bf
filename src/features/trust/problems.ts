/** Warns before the trust repository expires, from the stored dates and without loading TUF. */
import { TRUST_REPOSITORY_ID } from '../../store/tables/trust.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from '../../api/problems/problem.ts'

const NOTICE_MS = 30 * 24 * 3_600_000

export function trustProblems(store: StoreView, nowMs: number): readonly Problem[] {
  const repository = store.get('trust', TRUST_REPOSITORY_ID)
  if (repository === undefined) return []
  const { rootExpires, expires, meta } = repository
  const isRoot = Date.parse(rootExpires) <= Date.parse(expires)
  const expiresMs = Date.parse(isRoot ? rootExpires : expires)
  // Otherwise, metadata with a short lifetime would be reported as soon as it is signed.
  const lifetimeMs = Math.max(0, expiresMs - Date.parse(meta.updatedAt))
  if (nowMs < expiresMs - (isRoot ? NOTICE_MS : Math.min(NOTICE_MS, lifetimeMs / 3))) return []
  const hasExpired = nowMs >= expiresMs
  const date = new Date(expiresMs).toISOString().slice(0, 10)
  const subject = isRoot ? 'its root' : 'its metadata'
  return [
    {
      Kind: 'trust-expiry',
      SubjectID: TRUST_REPOSITORY_ID,
      Subject: 'trust repository',
      State: hasExpired ? 'expired' : 'expiring',
      Reason: hasExpired
        ? `${subject} expired on ${date}, so new images fail the signature check`
        : `${subject} expires on ${date}; new images will then fail the signature check`,
      Advice: isRoot ? 'skein trust rotate --root-expires 10y' : 'skein trust renew',
    },
  ]
}
