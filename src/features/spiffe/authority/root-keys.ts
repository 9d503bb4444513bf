/**
 * Generates the authority's roots, and signs certificates and tokens with them. All certificates
 * are valid from 1970, and roots never expire, so only the end of a leaf depends on a clock.
 * Sources: spiffe/spiffe `standards/X509-SVID.md` and `JWT-SVID.md`; RFC 5280.
 */
// oxlint-disable-next-line import/no-unassigned-import -- @peculiar/x509 needs it to load
import 'reflect-metadata'
import { webcrypto } from 'node:crypto'
import * as x509 from '@peculiar/x509'
import { SignJWT } from 'jose/jwt/sign'
import { pack, unpack } from '../../../store/message-pack.ts'
import { spiffeId } from '../../../store/specs/spiffe-id.ts'
import type { AuthorityRoot } from '../../../store/tables/identity-authority.ts'
import { CONTENT } from '../../../store/tables/secrets.ts'

/** Tokens cannot be revoked individually, so they are short-lived. */
export const TOKEN_LIFETIME_MS = 5 * 60_000

const { subtle } = webcrypto

const ECDSA = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }

const EPOCH = new Date(0)

/** Means that a certificate has no expiry date (RFC 5280 §4.1.2.5). */
const NEVER = new Date('9999-12-31T23:59:59Z')

/** The sealed content of a root. Both keys are in PKCS #8 format. */
type PrivateKeys = Readonly<Record<'certificates' | 'tokens', Uint8Array>>

/** Returns a new root. Its private keys are sealed when it is proposed. */
export async function generateRoot(id: string, trustDomain: string): Promise<AuthorityRoot> {
  const [keys, tokenKeys] = await Promise.all([generateKeys(), generateKeys()])
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: [{ O: ['Skein'] }, { CN: [`Skein identity root ${id}`] }],
    keys,
    signingAlgorithm: ECDSA,
    notBefore: EPOCH,
    notAfter: NEVER,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
      uriName(spiffeId(trustDomain, '')),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  })
  const { x = '', y = '' } = await subtle.exportKey('jwk', tokenKeys.publicKey)
  const privateKeys: PrivateKeys = {
    certificates: new Uint8Array(await subtle.exportKey('pkcs8', keys.privateKey)),
    tokens: new Uint8Array(await subtle.exportKey('pkcs8', tokenKeys.privateKey)),
  }
  return {
    id,
    certificate: new Uint8Array(certificate.rawData),
    tokenKey: { x, y },
    keyId: '',
    box: new Uint8Array(),
    [CONTENT]: pack(privateKeys),
  }
}

interface Subject {
  readonly spiffeId: string
  /** Wall time. */
  readonly expiresMs: number
}

/** A root with its private keys. */
export class RootKeys {
  readonly id: string
  readonly #certificate: x509.X509Certificate
  readonly #keys: Readonly<Record<keyof PrivateKeys, webcrypto.CryptoKey>>

  private constructor(root: AuthorityRoot, keys: Record<keyof PrivateKeys, webcrypto.CryptoKey>) {
    this.id = root.id
    this.#certificate = new x509.X509Certificate(new Uint8Array(root.certificate))
    this.#keys = keys
  }

  /** `content` is the root's decrypted content. */
  static async open(root: AuthorityRoot, content: Uint8Array): Promise<RootKeys> {
    // The cast is safe: only `generateRoot` writes this data, and its encryption is authenticated.
    const { certificates, tokens } = unpack(content) as PrivateKeys
    return new RootKeys(root, {
      certificates: await importPrivateKey(certificates),
      tokens: await importPrivateKey(tokens),
    })
  }

  /** Returns a DER-encoded certificate for `publicKey`, which is a SubjectPublicKeyInfo. */
  async signCertificate(subject: Subject, publicKey: Uint8Array): Promise<Uint8Array> {
    const { serverAuth, clientAuth } = x509.ExtendedKeyUsage
    const certificate = await x509.X509CertificateGenerator.create({
      subject: [{ O: ['Skein'] }],
      issuer: this.#certificate.subjectName,
      publicKey: new x509.PublicKey(new Uint8Array(publicKey)),
      signingKey: this.#keys.certificates,
      signingAlgorithm: ECDSA,
      notBefore: EPOCH,
      notAfter: new Date(Math.min(subject.expiresMs, NEVER.getTime())),
      extensions: [
        new x509.BasicConstraintsExtension(false, undefined, true),
        new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
        new x509.ExtendedKeyUsageExtension([serverAuth, clientAuth]),
        uriName(subject.spiffeId),
        await x509.AuthorityKeyIdentifierExtension.create(this.#certificate.publicKey),
      ],
    })
    return new Uint8Array(certificate.rawData)
  }

  /** The token has no `iat` or `nbf` claim, which a node whose clock is behind would reject. */
  signToken(subject: Subject, audience: readonly string[]): Promise<string> {
    return new SignJWT()
      .setProtectedHeader({ alg: 'ES256', typ: 'JWT', kid: this.id })
      .setSubject(subject.spiffeId)
      .setAudience([...audience])
      .setExpirationTime(Math.floor(subject.expiresMs / 1_000))
      .sign(this.#keys.tokens)
  }
}

function generateKeys(): Promise<webcrypto.CryptoKeyPair> {
  return subtle.generateKey(ECDSA, true, ['sign', 'verify'])
}

function importPrivateKey(pkcs8: Uint8Array): Promise<webcrypto.CryptoKey> {
  return subtle.importKey('pkcs8', new Uint8Array(pkcs8), ECDSA, false, ['sign'])
}

function uriName(value: string): x509.Extension {
  return new x509.SubjectAlternativeNameExtension([{ type: 'url', value }])
}
