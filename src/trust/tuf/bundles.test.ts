import test from 'ava'
import { Store } from '../../store/store.ts'
import { writeTo } from '../../store/testing/fixtures.ts'
import { acceptBundle, manifestDigest, type BundleOffer } from './bundles.ts'
import { bundlePath, emptyCatalogue, withSignature } from './catalogue-changes.ts'
import { generateKey } from './keys.ts'
import { timeText } from './repository.ts'
import { signCatalogue, signRoot } from './signing.ts'

const DAY_MS = 24 * 3_600_000
const NOW_MS = Date.now()
const IMAGE = `sha256:${'a'.repeat(64)}`

const key = generateKey()
const definition = { version: 1, expiresMs: NOW_MS + 3_650 * DAY_MS, threshold: 1 }
const root = signRoot({ ...definition, rootKeys: [key], signers: [key] }, [key])

/** A bundle that is valid for 30 days, with metadata that is valid for a year. */
function offer(revoked: readonly string[] = []): BundleOffer {
  const [createdAt, expiresAt] = [timeText(NOW_MS), timeText(NOW_MS + 30 * DAY_MS)]
  const content = { images: [{ reference: 'web:1', digest: IMAGE }] }
  const manifest = JSON.stringify({ name: 'shop', version: 1, createdAt, expiresAt, content })
  const signature = { digest: manifestDigest(manifest), serial: 1, signedAt: createdAt }
  const catalogue = {
    ...withSignature(emptyCatalogue(365 * 86_400), bundlePath('shop'), signature),
    revoked: new Map(revoked.map((digest) => [digest, { revokedAt: createdAt, reason: 'leak' }])),
  }
  const files = { roots: [root], ...signCatalogue(catalogue, { version: 1, nowMs: NOW_MS, key }) }
  return { manifest, files, root, allowsOlder: false }
}

test("an expired bundle is refused with the node's date, unless it is the one that is applied", (t) => {
  const store = new Store()
  const laterMs = NOW_MS + 31 * DAY_MS
  const message = new RegExp(`expired at .*this node's clock says that it is ${timeText(laterMs)}`)
  t.throws(() => acceptBundle(store, offer(), laterMs), { message })
  writeTo(store, ...acceptBundle(store, offer(), NOW_MS).actions)
  t.deepEqual(acceptBundle(store, offer(), laterMs).actions, [])
})

test('a node whose clock is behind accepts a bundle with a warning', (t) => {
  const { actions, warnings } = acceptBundle(new Store(), offer(), 0)
  t.is(actions.length, 2)
  t.regex(warnings.join(), /clock says that it is 1970-01-01/)
})

test('a manager refuses a changed manifest, and a bundle with a revoked image', (t) => {
  const manifest = offer().manifest.replace('web:1', 'web:2')
  t.throws(() => acceptBundle(new Store(), { ...offer(), manifest }, NOW_MS), {
    message: /does not match its signature/,
  })
  t.throws(() => acceptBundle(new Store(), offer([IMAGE]), NOW_MS), {
    message: /image web:1: digest .* was revoked on .* \(leak\)/,
  })
})

test('a bundle is recorded as incomplete until its deployment is confirmed', (t) => {
  const store = new Store()
  const started = { ...offer(), isIncomplete: true }
  const flags = () => store.list('bundles').map(({ isIncomplete }) => isIncomplete)
  writeTo(store, ...acceptBundle(store, started, NOW_MS).actions)
  t.deepEqual([flags(), acceptBundle(store, started, NOW_MS).actions], [[true], []])
  writeTo(store, ...acceptBundle(store, offer(), NOW_MS).actions)
  t.deepEqual(flags(), [undefined])
})
