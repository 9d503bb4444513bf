import { generateKeyPairSync } from 'node:crypto'
import test from 'ava'
import type { ImageSignature } from '../../image/oci/cosign-signature.ts'
import { SIGNATURE_TYPES } from '../../image/oci/oci-document.ts'
import { TestSigner } from '../../image/testing/cosign-signatures.ts'
import type { CosignKey } from '../../store/tables/policy.ts'
// Recorded with `cosign import-key-pair`, and `cosign sign` in both formats.
import recorded from './testdata/cosign-3.0.4.json' with { type: 'json' }
import { verifyCosignImage } from './verify-image.ts'

const { digest } = recorded
const OTHER_DIGEST = `sha256:${'0'.repeat(64)}`
const ci = new TestSigner('ci')

/** Returns the signer, or the reason why there is none. */
async function check(
  signatures: readonly ImageSignature[],
  keys: readonly CosignKey[] = [ci.publicKey],
  problems: readonly string[] = [],
): Promise<string> {
  const images = { signatures: () => Promise.resolve({ signatures, problems }) }
  const verdict = await verifyCosignImage(images, { reference: 'web:1', digest }, keys)
  return verdict.kind === 'signed' ? verdict.signer : verdict.reason
}

test("cosign's signatures verify with each kind of key, and only with the signer's", async (t) => {
  for (const [format, mediaType] of Object.entries(SIGNATURE_TYPES)) {
    const signatures = (recorded.signatures as ImageSignature[]).filter(
      (signature) => signature.mediaType === mediaType,
    )
    for (const [name, key] of Object.entries(recorded.keys)) {
      // cosign 3.0.4 cannot sign a bundle with Ed25519.
      const count = format === 'bundle' && name === 'ed25519' ? 0 : 1
      const results = await Promise.all(signatures.map((one) => check([one], [{ name, key }])))
      t.is(results.filter((text) => text === `cosign key "${name}"`).length, count, format + name)
    }
  }
})

test('plain Ed25519 signatures verify in both formats', async (t) => {
  const signer = new TestSigner('ed', generateKeyPairSync('ed25519'))
  const keys = [ci.publicKey, signer.publicKey]
  t.is(await check([signer.simple(digest)], keys), 'cosign key "ed"')
  t.is(await check([signer.bundle(digest)], keys), 'cosign key "ed"')
})

test('attestations, signatures of other images and edited signatures are refused', async (t) => {
  const refused = [
    ci.bundle(digest, 'https://slsa.dev/provenance/v1'),
    ci.bundle(OTHER_DIGEST),
    ci.simple(OTHER_DIGEST),
    { ...ci.simple(OTHER_DIGEST), content: ci.simple(digest).content },
    { ...ci.simple(digest), annotations: { 'dev.cosignproject.cosign/signature': '?' } },
    { ...ci.bundle(digest), content: '{' },
  ]
  const keys = Object.entries(recorded.keys).map(([name, key]) => ({ name, key }))
  t.is(
    await check(refused, [ci.publicKey, ...keys]),
    'none of its 6 cosign signatures matches a key in the policy',
  )
  t.is(await check([...refused, ci.bundle(digest)]), 'cosign key "ci"')
})

test('the reason distinguishes a missing signature, a wrong key and a failed search', async (t) => {
  t.is(await check([]), 'no cosign signature was found')
  t.is(await check([], undefined, ['nas is down']), 'no cosign signature was found (nas is down)')
  t.is(
    await check([new TestSigner('other').simple(digest)]),
    'its cosign signature does not match any key in the policy',
  )
  t.is(await check([ci.simple(digest)], []), 'the policy lists no cosign keys')
})
