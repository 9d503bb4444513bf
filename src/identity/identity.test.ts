/* Tests of keys, IDs, tokens, certificates, join proofs and encryption. */
import { mkdtemp, readFile, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import * as fc from 'fast-check'
import { encode } from 'msgpackr'
import { isSwarmError } from '../base/errors.ts'
import { seededRandom, systemRandom } from '../base/random.ts'
import { issueCertificate, verifyCertificate } from './certificate.ts'
import { newClusterRoot, rootDigest } from './cluster-root.ts'
import { signingKey, verifySignature } from './ed25519.ts'
import {
  joinCandidates,
  isJoinProof,
  joinProof,
  findMatchingSecret,
  type JoinExchange,
} from './join-proof.ts'
import { formatJoinToken, newJoinSecret, parseJoinToken } from './join-token.ts'
import { NodeSealer, unsealForNode, sealForNode } from './node-encryption.ts'
import { loadOrCreateNodeKey, nodeKey, storeNodeKey } from './node-key.ts'
import {
  isUsedBy,
  ONE_TIME_TOKENS_MAX,
  withOneTimeSecret,
  withoutUnusedSecrets,
  withUsedOneTimeSecret,
  type OneTimeSecret,
} from './one-time-secrets.ts'
import { decodeSuccessions, newestRoot, withSuccessor } from './root-succession.ts'
import type { RootSuccession } from './root-succession.ts'
import { publicKeyOf } from './peer-id.ts'
import {
  newDataKey,
  unsealClusterSecrets,
  unseal,
  readDataKey,
  seal,
  sealClusterSecrets,
  writeDataKey,
} from './sealing.ts'
import { formatUnlockKey, parseUnlockKey } from './unlock-key.ts'

const components = { random: systemRandom }
const bytes32 = fc.uint8Array({ minLength: 32, maxLength: 32 })

/** Returns the code of the SwarmError that `work` throws. */
function errorCodeOf(work: () => unknown): string | undefined {
  try {
    work()
  } catch (error) {
    return isSwarmError(error) ? error.code : 'not a SwarmError'
  }
  return undefined
}

async function createTempDirectory(
  teardown: (clean: () => Promise<void>) => void,
): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'skein-identity-'))
  teardown(() => rm(path, { recursive: true }))
  return path
}

test('Ed25519 keys match the test vector in RFC 8032', (t) => {
  const seed = Buffer.from(
    '9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60',
    'hex',
  )
  const key = signingKey(seed)
  t.is(
    Buffer.from(key.publicKey).toString('hex'),
    'd75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a',
  )
  const signature = key.sign(new Uint8Array(0))
  t.true(Buffer.from(signature).toString('hex').startsWith('e5564300c360ac729086e2cc806e828a'))
  t.true(verifySignature(key.publicKey, new Uint8Array(0), signature))
  t.false(verifySignature(key.publicKey, Uint8Array.of(1), signature))
  t.false(verifySignature(new Uint8Array(31), new Uint8Array(0), signature))
})

test('the node key is created once, in a private file, and always yields the same IDs', async (t) => {
  const path = join(await createTempDirectory(t.teardown), 'node.key')
  const first = await loadOrCreateNodeKey({ path }, systemRandom)
  const second = await loadOrCreateNodeKey({ path }, systemRandom)
  t.deepEqual(second.publicKey, first.publicKey)
  t.is(second.nodeId, first.nodeId)
  t.regex(first.nodeId, /^[0-9a-z]{25}$/)
  t.regex(first.peerId, /^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/)
  const { mode, size } = await stat(path)
  t.is(mode & 0o777, 0o600)
  t.is(size, 32)
})

test('a key file of the wrong length is reported as corrupt instead of being replaced', async (t) => {
  const path = join(await createTempDirectory(t.teardown), 'node.key')
  await writeFile(path, 'short')
  await t.throwsAsync(loadOrCreateNodeKey({ path }, systemRandom), { code: 'STORAGE_CORRUPT' })
})

test('any join token survives formatting and parsing', async (t) => {
  await fc.assert(
    fc.property(bytes32, fc.integer({ min: 0, max: 0xffffffff }), (publicKey, seed) => {
      const secret = newJoinSecret(seededRandom(seed))
      const token = formatJoinToken(publicKey, secret)
      t.regex(token, /^SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}$/)
      t.deepEqual(parseJoinToken(token), { rootDigest: rootDigest(publicKey), secret })
    }),
  )
})

test('invalid tokens are rejected, and the error never contains the secret', async (t) => {
  await fc.assert(
    fc.property(fc.string(), (text) => {
      t.is(
        errorCodeOf(() => parseJoinToken(text)),
        'INVALID_ARGUMENT',
      )
    }),
  )
  const validToken = formatJoinToken(new Uint8Array(32), newJoinSecret(systemRandom))
  const secret = validToken.slice(-25)
  const bad = [
    validToken.replace('SWMTKN', 'TOKEN'),
    validToken.replace('-1-', '-2-'),
    `${validToken}-x`,
    `${validToken}0`,
    validToken.slice(0, -1),
    validToken.toUpperCase(),
    validToken.replace(/-1-./, '-1-'),
    '',
  ]
  for (const text of bad) {
    const error = t.throws(() => parseJoinToken(text), { code: 'INVALID_ARGUMENT' })
    t.true(error.message.startsWith('join token: '))
    t.false(error.message.includes(secret))
  }
  t.deepEqual(parseJoinToken(`  ${validToken}\n`), parseJoinToken(validToken))
})

test('a certificate identifies its peer and verifies only with its own root key', async (t) => {
  const root = newClusterRoot(systemRandom)
  const certificate = { peerId: nodeKey(systemRandom.bytes(32)).peerId, role: 'manager', serial: 9 }
  const ciphertext = issueCertificate(root, { ...certificate, role: 'manager' })
  t.deepEqual<unknown, unknown>(verifyCertificate(root.publicKey, ciphertext), certificate)
  const other = newClusterRoot(systemRandom)
  t.is(
    errorCodeOf(() => verifyCertificate(other.publicKey, ciphertext)),
    'UNAUTHENTICATED',
  )
  await fc.assert(
    fc.property(fc.nat(ciphertext.length - 1), fc.integer({ min: 1, max: 255 }), (at, flip) => {
      const changed = Uint8Array.from(ciphertext, (byte, index) =>
        index === at ? byte ^ flip : byte,
      )
      const verify = (): unknown => verifyCertificate(root.publicKey, changed)
      // The signature covers the fields, and a changed byte can be another encoding of them.
      if (errorCodeOf(verify) === undefined) t.deepEqual(verify(), certificate)
      else t.is(errorCodeOf(verify), 'UNAUTHENTICATED')
    }),
  )
})

test('a join proof is valid only for its own secret, direction, keys and nonces', (t) => {
  const exchange: JoinExchange = {
    managerPeerId: 'm',
    joinerPeerId: 'j',
    managerNonce: new Uint8Array(32).fill(1),
    joinerNonce: new Uint8Array(32).fill(2),
  }
  const proof = joinProof('secret', 'joiner', exchange)
  t.true(isJoinProof(proof, 'secret', 'joiner', exchange))
  t.false(isJoinProof(proof, 'other', 'joiner', exchange))
  t.false(isJoinProof(proof, 'secret', 'manager', exchange))
  t.false(isJoinProof(proof.subarray(1), 'secret', 'joiner', exchange))
  const changes: Partial<JoinExchange>[] = [
    { managerPeerId: 'x' },
    { joinerPeerId: 'x' },
    { managerPeerId: 'mj', joinerPeerId: '' },
    { managerNonce: new Uint8Array(32) },
    { joinerNonce: new Uint8Array(32) },
  ]
  for (const change of changes) {
    t.false(isJoinProof(proof, 'secret', 'joiner', { ...exchange, ...change }))
  }
})

test('the secret that a joining node authenticates with determines its role', (t) => {
  const exchange: JoinExchange = {
    managerPeerId: 'm',
    joinerPeerId: 'j',
    managerNonce: new Uint8Array(32),
    joinerNonce: new Uint8Array(32),
  }
  const once: readonly OneTimeSecret[] = [
    { role: 'manager', secret: 'a', usedBy: 'p' },
    { role: 'worker', secret: 'b' },
  ]
  const candidates = joinCandidates({ worker: 'w', manager: 'm', once })
  const matchSecret = (secret: string) => {
    return findMatchingSecret(joinProof(secret, 'joiner', exchange), candidates, exchange)
  }
  t.deepEqual(matchSecret('w'), { role: 'worker' })
  t.deepEqual(matchSecret('m'), { role: 'manager' })
  t.deepEqual(matchSecret('a'), { role: 'manager', oneTimeSecret: 'a' })
  t.deepEqual(matchSecret('b'), { role: 'worker', oneTimeSecret: 'b' })
  t.is(matchSecret('c'), undefined)
  t.is(findMatchingSecret(joinProof('m', 'manager', exchange), candidates, exchange), undefined)
  t.is(findMatchingSecret(new Uint8Array(0), candidates, exchange), undefined)
})

test('a one-time secret can be used once, and records the node that used it', (t) => {
  const created = withOneTimeSecret([], { role: 'worker', secret: 'a' })
  const used = withUsedOneTimeSecret(created, 'a', 'first')
  t.deepEqual(created, [{ role: 'worker', secret: 'a' }])
  t.deepEqual(used, [{ role: 'worker', secret: 'a', usedBy: 'first' }])
  t.true(isUsedBy(used, 'a', 'first'))
  t.false(isUsedBy(used, 'a', 'second'))
  t.false(isUsedBy(created, 'a', 'first'))
  for (const peerId of ['first', 'second']) {
    t.throws(() => withUsedOneTimeSecret(used, 'a', peerId), {
      code: 'UNAUTHENTICATED',
      message: 'the join token has already been used; ask a manager for a new one',
    })
  }
  t.throws(() => withUsedOneTimeSecret(used, 'b', 'first'), {
    message: /invalid or rotated secret/,
  })
})

test('rotation revokes only the unused one-time secrets of that role', (t) => {
  const list: readonly OneTimeSecret[] = [
    { role: 'worker', secret: 'a' },
    { role: 'worker', secret: 'b', usedBy: 'p' },
    { role: 'manager', secret: 'c' },
  ]
  const joinSecrets = (remaining: readonly OneTimeSecret[]) =>
    remaining.map(({ secret }) => secret).join('')
  t.is(joinSecrets(withoutUnusedSecrets(list, { worker: true, manager: false })), 'bc')
  t.is(joinSecrets(withoutUnusedSecrets(list, { worker: false, manager: true })), 'ab')
  t.is(joinSecrets(withoutUnusedSecrets(list, { worker: false, manager: false })), 'abc')
})

test('a full list evicts the oldest used one-time secret, but never an unused one', (t) => {
  let list: readonly OneTimeSecret[] = []
  for (let n = 0; n < ONE_TIME_TOKENS_MAX; n += 1) {
    list = withOneTimeSecret(list, { role: 'worker', secret: `s${n}` })
  }
  t.throws(() => withOneTimeSecret(list, { role: 'worker', secret: 'x' }), {
    code: 'RESOURCE_EXHAUSTED',
    message: /^join token: the limit of 256 unused one-time tokens/,
  })
  list = withUsedOneTimeSecret(withUsedOneTimeSecret(list, 's9', 'p'), 's3', 'q')
  list = withOneTimeSecret(list, { role: 'worker', secret: 'x' })
  t.is(list.length, ONE_TIME_TOKENS_MAX)
  t.deepEqual(list.at(-1), { role: 'worker', secret: 'x' })
  t.false(isUsedBy(list, 's3', 'q'))
  t.true(isUsedBy(list, 's9', 'p'))
})

test('sealed data decrypts only with the same key and purpose, and tampering is detected', async (t) => {
  const key = newDataKey(systemRandom)
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), fc.string(), fc.nat(), (plain, purpose, n) => {
      const ciphertext = seal(components, key, purpose, plain)
      t.deepEqual(unseal(key, purpose, ciphertext), plain)
      const at = n % ciphertext.length
      const changed = Uint8Array.from(ciphertext, (byte, index) => (index === at ? byte ^ 1 : byte))
      for (const work of [
        () => unseal(key, purpose, changed),
        () => unseal(key, `${purpose}.`, ciphertext),
        () => unseal(newDataKey(systemRandom), purpose, ciphertext),
        () => unseal(key, purpose, ciphertext.subarray(0, ciphertext.length - 1)),
      ]) {
        t.is(errorCodeOf(work), 'STORAGE_CORRUPT')
      }
    }),
    { numRuns: 50 },
  )
})

test('cluster secrets survive an encryption round trip, and each ciphertext is different', (t) => {
  const key = newDataKey(systemRandom)
  const secrets = {
    rootPrivateKey: systemRandom.bytes(32),
    workerSecret: newJoinSecret(systemRandom),
    managerSecret: newJoinSecret(systemRandom),
    once: [
      { role: 'worker', secret: newJoinSecret(systemRandom) },
      { role: 'manager', secret: newJoinSecret(systemRandom), usedBy: 'peer' },
    ],
    formerDataKeys: [newDataKey(systemRandom)],
  } as const
  const ciphertext = sealClusterSecrets(components, key, secrets)
  t.deepEqual(unsealClusterSecrets(key, ciphertext), secrets)
  t.notDeepEqual(sealClusterSecrets(components, key, secrets), ciphertext)
  t.false(Buffer.from(ciphertext).includes(secrets.workerSecret))
  t.false(Buffer.from(ciphertext).includes(secrets.once[0].secret))
})

test('cluster secrets without one-time tokens can be decrypted, and malformed ones are rejected', (t) => {
  const key = newDataKey(systemRandom)
  const old = { rootPrivateKey: systemRandom.bytes(32), workerSecret: 'w', managerSecret: 'm' }
  const encrypt = (value: unknown) => seal(components, key, 'skein cluster secrets', encode(value))
  t.deepEqual(unsealClusterSecrets(key, encrypt(old)), { ...old, once: [], formerDataKeys: [] })
  for (const once of [null, {}, ['a'], [{ role: 'x', secret: 'a' }], [{ role: 'worker' }]]) {
    t.is(
      errorCodeOf(() => unsealClusterSecrets(key, encrypt({ ...old, once }))),
      'STORAGE_CORRUPT',
    )
  }
})

test('data sealed for a node decrypts only on that node, for the same purpose and unmodified', async (t) => {
  const [recipientSeed, other] = [systemRandom.bytes(32), systemRandom.bytes(32)]
  const { peerId, publicKey } = nodeKey(recipientSeed)
  t.deepEqual(publicKeyOf(peerId), publicKey)
  t.is(
    errorCodeOf(() => publicKeyOf('12D3KooW0')),
    'INVALID_ARGUMENT',
  )
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 100 }), fc.nat(), (plain, position) => {
      const ciphertext = sealForNode(components, peerId, 'a', plain)
      t.deepEqual(unsealForNode(recipientSeed, 'a', ciphertext), plain)
      const changed = Uint8Array.from(ciphertext)
      changed.set([1 ^ Number(changed[position % changed.length])], position % changed.length)
      for (const attempt of [
        () => unsealForNode(other, 'a', ciphertext),
        () => unsealForNode(recipientSeed, 'b', ciphertext),
        () => unsealForNode(recipientSeed, 'a', changed),
        () =>
          unsealForNode(recipientSeed, 'a', ciphertext.subarray(0, position % ciphertext.length)),
      ]) {
        t.is(errorCodeOf(attempt), 'STORAGE_CORRUPT')
      }
    }),
    { numRuns: 50 },
  )
})

test('one sealer encrypts for many nodes, and none of them can read the messages for another', async (t) => {
  const sealer = new NodeSealer(components)
  const other = nodeKey(systemRandom.bytes(32))
  await fc.assert(
    fc.property(bytes32, bytes32, (seed, plain) => {
      const { peerId } = nodeKey(seed)
      const [first, second] = [sealer.seal(peerId, 'a', plain), sealer.seal(peerId, 'a', plain)]
      t.notDeepEqual(first, second)
      t.deepEqual(unsealForNode(seed, 'a', second), plain)
      const forOther = sealer.seal(other.peerId, 'a', plain)
      t.is(
        errorCodeOf(() => unsealForNode(seed, 'a', forOther)),
        'STORAGE_CORRUPT',
      )
    }),
    { numRuns: 20 },
  )
})

test('a locked node key needs its unlock key, which may be saved in any common encoding', async (t) => {
  const path = join(await createTempDirectory(t.teardown), 'node.key')
  const { seed } = await loadOrCreateNodeKey({ path }, systemRandom)
  const unlockKey = systemRandom.bytes(32)
  await storeNodeKey(components, { path, unlockKey }, seed)
  t.false((await readFile(path)).includes(seed))
  const message = /locked|invalid key/
  for (const wrong of [undefined, systemRandom.bytes(32)]) {
    const opening = loadOrCreateNodeKey({ path, unlockKey: wrong }, systemRandom)
    await t.throwsAsync(opening, { code: 'LOCKED', message })
  }
  const text = formatUnlockKey(unlockKey)
  t.regex(text, /^SWMKEY-1-[A-Za-z\d+/]{43}$/)
  const files = [
    ` ${text}\r\n`,
    Buffer.from(`\uFEFF${text}\n`),
    Buffer.from(`\uFEFF# my stick\r\n"${text}"\r\n`, 'utf16le'),
  ]
  for (const file of files) {
    const key = await loadOrCreateNodeKey({ path, unlockKey: parseUnlockKey(file) }, systemRandom)
    t.deepEqual(key.seed, seed)
  }
  for (const bad of ['', 'SWMKEY-1-', text.slice(0, -1), `${text}a`]) {
    t.is(
      errorCodeOf(() => parseUnlockKey(bad)),
      'INVALID_ARGUMENT',
    )
  }
})

test('any former root key leads to the current one, and forged successions are ignored', (t) => {
  const roots = Array.from({ length: 4 }, () => newClusterRoot(systemRandom))
  const successions = roots.slice(1).reduce<readonly RootSuccession[]>((list, next, index) => {
    return withSuccessor(list, roots[index] ?? next, next.publicKey)
  }, [])
  const last = roots.at(-1)?.publicKey
  for (const { publicKey } of roots) t.deepEqual(newestRoot(publicKey, successions), last)
  const unrelated = newClusterRoot(systemRandom)
  t.deepEqual(newestRoot(unrelated.publicKey, successions), unrelated.publicKey)
  const forged = successions.map((succession) => ({
    ...succession,
    publicKey: unrelated.publicKey,
  }))
  for (const { publicKey } of roots) t.deepEqual(newestRoot(publicKey, forged), publicKey)
  t.deepEqual(decodeSuccessions([...successions, {}, null, { publicKey: 'a' }]), successions)
  t.deepEqual(decodeSuccessions('x'), [])
})

test('the data key is stored in a private file, and no temporary file remains', async (t) => {
  const folder = await createTempDirectory(t.teardown)
  const path = join(folder, 'data.key')
  t.is(await readDataKey(path), undefined)
  const key = newDataKey(systemRandom)
  await writeDataKey(path, newDataKey(systemRandom))
  await writeDataKey(path, key)
  t.deepEqual(await readDataKey(path), key)
  t.is((await stat(path)).mode & 0o777, 0o600)
  t.deepEqual(await readdir(folder), ['data.key'])
})
