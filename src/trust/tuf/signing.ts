/**
 * Writes TUF metadata. A signing key holds the targets, snapshot and timestamp roles, so a swarm
 * does not need a key of its own. Root keys only sign the list of keys.
 */
import { sign } from 'node:crypto'
import { MetaFile, Metadata, Root, Signature, Snapshot, Timestamp } from '@tufjs/models'
import type { Targets } from '@tufjs/models'
import type { RepositoryFiles } from '../../store/tables/trust.ts'
import { buildTargets, describeFile, type Catalogue } from './catalogue.ts'
import type { SigningKey } from './keys.ts'
import { timeText } from './repository.ts'

const SPEC_VERSION = '1.0.31'

/** A key that a root lists. It may have been written by another tool. */
export interface ListedKey {
  readonly id: string
  readonly json: ReturnType<Root['keys'][string]['toJSON']>
}

export interface RootDefinition {
  readonly version: number
  readonly expiresMs: number
  readonly rootKeys: readonly ListedKey[]
  /** How many of the root keys must sign a new root. */
  readonly threshold: number
  readonly signers: readonly ListedKey[]
}

export function describeRoot({ signed: root }: Metadata<Root>): RootDefinition {
  const keysOf = (role: string): ListedKey[] =>
    Object.entries(root.keys)
      .filter(([id]) => root.roles[role]?.keyIDs.includes(id))
      .map(([id, key]) => ({ id, json: key.toJSON() }))
  return {
    version: root.version,
    expiresMs: Date.parse(root.expires),
    rootKeys: keysOf('root'),
    threshold: root.roles['root']?.threshold ?? 1,
    signers: keysOf('targets'),
  }
}

export function signRoot(definition: RootDefinition, keys: readonly SigningKey[]): string {
  const { version, expiresMs, rootKeys, threshold, signers } = definition
  const signerRole = { keyids: signers.map(({ id }) => id), threshold: 1 }
  const root = Root.fromJSON({
    spec_version: SPEC_VERSION,
    version,
    expires: timeText(expiresMs),
    consistent_snapshot: false,
    keys: Object.fromEntries([...rootKeys, ...signers].map(({ id, json }) => [id, json])),
    roles: {
      root: { keyids: rootKeys.map(({ id }) => id), threshold },
      targets: signerRole,
      snapshot: signerRole,
      timestamp: signerRole,
    },
  })
  return signedText(root, keys)
}

/** Signs a catalogue, which is then valid for its lifetime. */
export function signCatalogue(
  catalogue: Catalogue,
  { version, nowMs, key }: { version: number; nowMs: number; key: SigningKey },
): Omit<RepositoryFiles, 'roots'> {
  const expires = timeText(nowMs + catalogue.lifetimeSeconds * 1000)
  const common = { version, specVersion: SPEC_VERSION, expires }
  const describe = (file: string): MetaFile => new MetaFile({ version, ...describeFile(file) })
  const targets = signedText(buildTargets(catalogue, common), [key])
  const meta = { 'targets.json': describe(targets) }
  const snapshot = signedText(new Snapshot({ ...common, meta }), [key])
  const snapshotMeta = describe(snapshot)
  const timestamp = signedText(new Timestamp({ ...common, snapshotMeta }), [key])
  return { timestamp, snapshot, targets }
}

function signedText(
  content: Root | Targets | Snapshot | Timestamp,
  keys: readonly SigningKey[],
): string {
  const metadata = new Metadata(content)
  for (const { id, privateKey } of keys) {
    metadata.sign((bytes) => {
      return new Signature({ keyID: id, sig: sign(null, bytes, privateKey).toString('hex') })
    })
  }
  return JSON.stringify(metadata.toJSON())
}
