import { createHash } from 'node:crypto'
import test from 'ava'
import { Store } from '../../../store/store.ts'
import { writeTo } from '../../../store/testing/fixtures.ts'
import { acceptUpdate } from '../../../trust/tuf/accept-update.ts'
import { acceptBundle } from '../../../trust/tuf/bundles.ts'
import type { Catalogue } from '../../../trust/tuf/catalogue.ts'
import { emptyCatalogue, mergeCatalogues } from '../../../trust/tuf/catalogue-changes.ts'
import { withSignature, withoutPath } from '../../../trust/tuf/catalogue-changes.ts'
import { generateKey } from '../../../trust/tuf/keys.ts'
import { timeText } from '../../../trust/tuf/repository.ts'
import { signCatalogue, signRoot } from '../../../trust/tuf/signing.ts'
import { verifyImage } from '../../../trust/tuf/verify-image.ts'
import type { Manifest } from '../manifest.ts'
import { withBundle } from './signer.ts'

const NOW_MS = Date.now()
const YEAR_MS = 365 * 24 * 3_600_000
const SERVICES = ['a', 'b', 'c', 'd']
const NAME = 'docker.io/library/web'

const key = generateKey()
const definition = { version: 1, expiresMs: NOW_MS + YEAR_MS, threshold: 1 }
const root = signRoot({ ...definition, rootKeys: [key], signers: [key] }, [key])

function digestOf(tag: string): string {
  return `sha256:${createHash('sha256').update(tag).digest('hex')}`
}

function pathOf(tag: string): string {
  return `images/${NAME}:${tag}`
}

/** By default, each version has four new tags. */
function manifestOf(name: string, version: number, tags = SERVICES.map((s) => s + version)) {
  const images = tags.map((tag) => ({ reference: `web:${tag}`, digest: digestOf(tag) }))
  const [createdAt, expiresAt] = [timeText(NOW_MS), timeText(NOW_MS + YEAR_MS)]
  return { name, version, createdAt, expiresAt, content: { images, files: [] } } as Manifest
}

function filesOf(catalogue: Catalogue, version: number) {
  return { roots: [root], ...signCatalogue(catalogue, { version, nowMs: NOW_MS, key }) }
}

/** Publishes the versions from 5 to 264 of the stack `shop`. */
function afterFiveYears(start: Catalogue): Catalogue {
  let catalogue = start
  for (let version = 5; version < 265; version++)
    catalogue = withBundle(catalogue, manifestOf('shop', version))
  return catalogue
}

test("weekly bundles stay within the limit, and leave other stacks' and signed tags alone", (t) => {
  const manual = { digest: digestOf('manual'), serial: 1, signedAt: timeText(NOW_MS) }
  let start = withSignature(emptyCatalogue(86_400), pathOf('manual'), manual)
  start = withBundle(start, manifestOf('till', 2, ['shared']))
  start = withBundle(start, manifestOf('shop', 3, ['manual', 'shared', 'own']))
  const end = afterFiveYears(start)
  t.is(end.entries.size, 900)
  const tags = ['manual', 'shared', 'own', 'a5', 'a50', 'd264']
  t.deepEqual(
    tags.filter((tag) => end.entries.has(pathOf(tag))),
    ['manual', 'shared', 'a50', 'd264'],
  )
  t.deepEqual(mergeCatalogues(start, end).entries, end.entries, 'an old copy brings nothing back')
})

test('a site that has stayed on an old bundle takes new metadata, and keeps its images', (t) => {
  const manifest = manifestOf('shop', 1)
  const start = withBundle(emptyCatalogue(86_400), manifest)
  const offer = { manifest: JSON.stringify(manifest), root, allowsOlder: false }
  const verdictsAfter = (catalogue: Catalogue): string[] => {
    const store = new Store()
    writeTo(store, ...acceptBundle(store, { ...offer, files: filesOf(start, 1) }, NOW_MS).actions)
    writeTo(store, acceptUpdate(store, filesOf(catalogue, 300), NOW_MS))
    return ['a1', 'a5'].map((tag) => {
      const image = { name: NAME, tag, digest: digestOf(tag) }
      return verifyImage(store, image, { acceptsSuperseded: true }).kind
    })
  }
  const end = afterFiveYears(start)
  t.false(end.entries.has(pathOf('a1')))
  t.deepEqual(verdictsAfter(end), ['signed', 'unsigned'])
  const revoked = new Map([[digestOf('a1'), { revokedAt: timeText(NOW_MS), reason: '' }]])
  t.is(verdictsAfter({ ...end, revoked })[0], 'refused')
  t.is(verdictsAfter(withoutPath(start, pathOf('a1'), 2))[0], 'unsigned', 'trust rm still works')
})

for (const [count, weeks] of [
  [30, 80],
  [600, 4],
] as const) {
  test(`bundles with ${count} new tags each never reach the limit or strand a site`, (t) => {
    const manifestAt = (version: number): Manifest => {
      const tags = Array.from({ length: count }, (_, index) => `${index}-${version}`)
      return manifestOf('shop', version, tags)
    }
    const start = withBundle(emptyCatalogue(86_400), manifestAt(1))
    let end = start
    for (let version = 2; version <= weeks; version++) {
      end = withBundle(end, manifestAt(version))
      t.true(end.entries.size <= 900)
    }
    t.true(end.entries.has(pathOf(`0-${weeks}`)))
    t.false(end.removed.has(pathOf('0-1')), 'the site has missed more removals than are remembered')
    const store = new Store()
    const offer = { manifest: JSON.stringify(manifestAt(1)), root, allowsOlder: false }
    writeTo(store, ...acceptBundle(store, { ...offer, files: filesOf(start, 1) }, NOW_MS).actions)
    writeTo(store, acceptUpdate(store, filesOf(end, weeks), NOW_MS))
    const image = { name: NAME, tag: '0-1', digest: digestOf('0-1') }
    t.is(verifyImage(store, image, { acceptsSuperseded: false }).kind, 'signed')
  })
}

test('the previous bundle keeps its tags for as long as they fit', (t) => {
  const end = [1, 2, 3].reduce((catalogue, version) => {
    const tags = Array.from({ length: 480 }, (_, index) => `${index}-${version}`)
    return withBundle(catalogue, manifestOf('shop', version, tags))
  }, emptyCatalogue(86_400))
  t.deepEqual(
    ['0-1', '0-2', '0-3'].map((tag) => end.entries.has(pathOf(tag))),
    [false, true, true],
  )
})
