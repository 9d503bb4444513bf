import test from 'ava'
import {
  choosePlatform,
  isImagePlatform,
  normalisePlatform,
  hostPlatform,
  parsePlatform,
  type RawPlatform,
} from './platform.ts'
import { canonicalTag, familiarName, tryParseReference, parseReference } from './reference.ts'

const HEX = 'ab'.repeat(32)

test('references get the same default host, path and tag as in Docker', (t) => {
  const table: [string, string][] = [
    ['web', 'docker.io/library/web:latest'],
    ['web:1', 'docker.io/library/web:1'],
    ['shop/web:1', 'docker.io/shop/web:1'],
    ['docker.io/web', 'docker.io/library/web:latest'],
    ['index.docker.io/library/web', 'docker.io/library/web:latest'],
    ['localhost/web', 'localhost/web:latest'],
    ['host:5000/a/b_c:v1.2-x', 'host:5000/a/b_c:v1.2-x'],
    ['[::1]:5000/web', '[::1]:5000/web:latest'],
    [`web:1@sha256:${HEX}`, 'docker.io/library/web:1'],
  ]
  for (const [text, canonical] of table) t.is(canonicalTag(parseReference(text)), canonical)
  t.is(parseReference(`web@sha256:${HEX}`).digest, `sha256:${HEX}`)
  t.is(parseReference(`web@sha256:${HEX}`).tag, undefined)
})

test('names are printed in their short form', (t) => {
  t.is(familiarName('docker.io/library/web:1'), 'web:1')
  t.is(familiarName('docker.io/shop/web:1'), 'shop/web:1')
  t.is(familiarName('host:5000/web:1'), 'host:5000/web:1')
})

test('malformed references are rejected', (t) => {
  const bad = [
    '',
    'Web',
    'web:',
    ':1',
    'a//b',
    'web@sha256:12',
    'a'.repeat(256),
    HEX,
    'a b',
    '../x',
  ]
  for (const text of [...bad, 'web@md5:1', 'a@b@c', '-a', 'host:x/web', 'web:-1']) {
    t.throws(() => parseReference(text), { code: 'INVALID_ARGUMENT' }, text)
    t.is(tryParseReference(text), undefined)
  }
})

test('platform names are normalised', (t) => {
  const table: [string, string | undefined, string, string | undefined][] = [
    ['x86_64', undefined, 'amd64', undefined],
    ['amd64', 'v1', 'amd64', undefined],
    ['aarch64', undefined, 'arm64', 'v8'],
    ['arm64', '8', 'arm64', 'v8'],
    ['armhf', undefined, 'arm', 'v7'],
    ['armel', undefined, 'arm', 'v6'],
    ['arm', '7', 'arm', 'v7'],
    ['i686', undefined, '386', undefined],
  ]
  for (const [architecture, variant, expected, expectedVariant] of table) {
    const normalised = normalisePlatform({ os: 'Linux', architecture, variant })
    t.deepEqual(
      [normalised.os, normalised.architecture, normalised.variant],
      ['linux', expected, expectedVariant],
    )
  }
})

test('a host picks the best manifest that it can run, never an attestation', (t) => {
  const arm64 = normalisePlatform({ os: 'linux', architecture: 'arm64' })
  const arm6 = normalisePlatform({ os: 'linux', architecture: 'arm', variant: 'v6' })
  const all = [
    candidate('amd64'),
    candidate('arm', 'v5'),
    candidate('arm', 'v7'),
    candidate('arm64'),
  ]
  t.is(choosePlatform(all, arm64), all[3])
  t.is(choosePlatform(all.slice(0, 3), arm64), all[2])
  t.is(choosePlatform(all, arm6), all[1])
  t.is(choosePlatform(all.slice(0, 1), arm64), undefined)
  t.is(choosePlatform([candidate('arm64', undefined, '')], arm64), undefined)
  t.false(isImagePlatform({ os: 'unknown', architecture: 'unknown' }))
})

function candidate(
  architecture: string,
  variant?: string,
  os = 'linux',
): { platform: RawPlatform } {
  return { platform: { os, architecture, variant } }
}

test('a platform may omit its operating system or its architecture', (t) => {
  t.deepEqual(parsePlatform('amd64'), { os: 'linux', architecture: 'amd64' })
  t.deepEqual(parsePlatform('x86-64'), { os: 'linux', architecture: 'amd64' })
  t.deepEqual(parsePlatform('aarch64'), { os: 'linux', architecture: 'arm64', variant: 'v8' })
  t.deepEqual(parsePlatform('Linux'), hostPlatform())
  for (const text of ['', 'toaster', 'linux/', '/amd64']) {
    t.throws(() => parsePlatform(text), { code: 'INVALID_ARGUMENT' }, text)
  }
})

test('an amd64 host falls back to older instruction sets, and last to 386', (t) => {
  const choose = (host: string, ...offered: string[]): string | undefined =>
    choosePlatform(
      offered.map((name) => ({ name, platform: parsePlatform(`linux/${name}`) })),
      parsePlatform(`linux/${host}`),
    )?.name
  t.is(choose('amd64', 'arm64', '386'), '386')
  t.is(choose('amd64', '386', 'amd64/v2', 'amd64'), 'amd64')
  t.is(choose('amd64/v3', 'amd64', 'amd64/v2', 'amd64/v4'), 'amd64/v2')
  t.is(choose('386', 'amd64'), undefined)
})
