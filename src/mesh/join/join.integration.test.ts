/** Tests joining over real libp2p: successful joins, rejections, and the bytes on the wire. */
import type { Stream } from '@libp2p/interface'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { timeoutSignal } from '../../base/testing/until.ts'
import { SwarmError } from '../../base/errors.ts'
import { systemRandom } from '../../base/random.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { issueCertificate } from '../../identity/certificate.ts'
import { newClusterRoot, rootDigest } from '../../identity/cluster-root.ts'
import type { SigningKey } from '../../identity/ed25519.ts'
import { isJoinProof, joinProof, tokenId, type JoinSecrets } from '../../identity/join-proof.ts'
import { formatJoinToken, newJoinSecret } from '../../identity/join-token.ts'
import { nodeKey } from '../../identity/node-key.ts'
import { ONE_TIME_TOKENS_MAX, type OneTimeSecret } from '../../identity/one-time-secrets.ts'
import { parseMultiaddr } from '../addresses.ts'
import { startHost } from '../transport/host.ts'
import { join } from './join-client.ts'
import { JoinExchange } from './join-exchange.ts'
import {
  decodeJoin,
  encodeJoin,
  JOIN_MESSAGE_BYTES_MAX,
  JOIN_PROTOCOL,
  JOIN_VERSION,
  type JoinChallenge,
} from './join-message.ts'
import { expectType, type JoinAuthority, JoinServer, type JoiningNode } from './join-server.ts'
import type { MeshHost } from '../mesh.ts'
import type { MuxedStream } from '../transport/muxed-stream.ts'
import {
  components,
  connectAll,
  waitUntilConnected,
  rejectionOf,
  loopbackMesh,
} from '../testing/swarm.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'

interface Cluster {
  readonly root: SigningKey
  readonly admitted: JoiningNode[]
  secrets: JoinSecrets
}

function newCluster(): Cluster {
  const secrets = {
    worker: newJoinSecret(systemRandom),
    manager: newJoinSecret(systemRandom),
    once: [],
  }
  return { root: newClusterRoot(systemRandom), admitted: [], secrets }
}

function createAuthority(cluster: Cluster, certifiedPeerId: string): JoinAuthority {
  const certificate = { peerId: certifiedPeerId, role: 'manager', serial: 1 } as const
  return {
    rootPublicKey: () => cluster.root.publicKey,
    certificate: () => issueCertificate(cluster.root, certificate),
    secrets: () => cluster.secrets,
    admit: (node) => {
      cluster.admitted.push(node)
      return Promise.resolve({ clusterId: 'c', role: node.role })
    },
  }
}

async function startManager(cluster: Cluster): Promise<MeshHost> {
  const mesh = await loopbackMesh()
  mesh.serveJoins(createAuthority(cluster, mesh.self.peerId))
  return mesh
}

function tokenFor(cluster: Cluster, role: 'worker' | 'manager' = 'worker'): string {
  return formatJoinToken(cluster.root.publicKey, cluster.secrets[role])
}

function tryJoin(
  mesh: Pick<MeshHost, 'self'>,
  joinToken: string,
  privateKeySeed = systemRandom.bytes(32),
): ReturnType<typeof join> {
  const { addresses } = mesh.self
  return join(components, { privateKeySeed, addresses, token: joinToken, details: { port: 1 } })
}

test.serial(
  'the token’s secret determines the role, and the joining node is authenticated',
  async (t) => {
    const cluster = newCluster()
    await using mesh = await startManager(cluster)
    for (const role of ['worker', 'manager'] as const) {
      const seed = systemRandom.bytes(32)
      const joined = await tryJoin(mesh, tokenFor(cluster, role), seed)
      t.deepEqual(joined.admission, { clusterId: 'c', role })
      t.deepEqual(joined.rootPublicKey, cluster.root.publicKey)
      const { nodeId, peerId } = nodeKey(seed)
      t.deepEqual(cluster.admitted.at(-1), { nodeId, peerId, role, details: { port: 1 } })
    }
  },
)

test.serial('host:port works like a multiaddr, and a dead address is skipped', async (t) => {
  const cluster = newCluster()
  await using mesh = await startManager(cluster)
  const { host, port } = parseMultiaddr(mesh.self.addresses[0] ?? '')
  const joined = await join(components, {
    privateKeySeed: systemRandom.bytes(32),
    addresses: ['127.0.0.1:1', `${host}:${port}`],
    token: tokenFor(cluster),
    details: null,
  })
  t.is(joined.address, `/ip4/127.0.0.1/tcp/${port}`)
})

testRequiring('ipv6')('a manager is found by name and over IPv6', async (t) => {
  const cluster = newCluster()
  await using mesh = await loopbackMesh({
    listenAddresses: ['/ip6/::1/tcp/0', '/ip4/0.0.0.0/tcp/0'],
  })
  mesh.serveJoins(createAuthority(cluster, mesh.self.peerId))
  const ports = mesh.self.addresses.map((address) => parseMultiaddr(address))
  const v6 = ports.find(({ host }) => host === '::1')
  const v4 = ports.find(({ host }) => host === '127.0.0.1')
  for (const address of [`[::1]:${v6?.port}`, `localhost:${v4?.port}`]) {
    const joined = await join(components, {
      privateKeySeed: systemRandom.bytes(32),
      addresses: [address],
      token: tokenFor(cluster),
      details: null,
    })
    t.deepEqual(joined.admission, { clusterId: 'c', role: 'worker' })
  }
})

test.serial('an admitted node becomes a member with the same key', async (t) => {
  const cluster = newCluster()
  await using mesh = await startManager(cluster)
  mesh.handle(unchecked('hello'), (_body, from) => Promise.resolve(from))
  const privateKeySeed = systemRandom.bytes(32)
  await tryJoin(mesh, tokenFor(cluster), privateKeySeed)
  await using member = await loopbackMesh({ privateKeySeed })
  connectAll([mesh, member])
  await waitUntilConnected([mesh, member])
  t.is(
    await member.request(mesh.self.nodeId, unchecked('hello'), null),
    cluster.admitted[0]?.nodeId,
  )
})

test.serial('a wrong or rotated secret is rejected and no node is admitted', async (t) => {
  const cluster = newCluster()
  await using mesh = await startManager(cluster)
  const old = tokenFor(cluster)
  const wrong = formatJoinToken(cluster.root.publicKey, newJoinSecret(systemRandom))
  const error = await rejectionOf(tryJoin(mesh, wrong))
  t.is(error.code, 'UNAUTHENTICATED')
  t.regex(error.message, /^join token: invalid or rotated secret/)
  cluster.secrets = { ...cluster.secrets, worker: newJoinSecret(systemRandom) }
  t.is((await rejectionOf(tryJoin(mesh, old))).code, 'UNAUTHENTICATED')
  t.deepEqual(cluster.admitted, [])
  await tryJoin(mesh, tokenFor(cluster))
  t.is(cluster.admitted.length, 1)
})

test.serial('a one-time token is recognised even when the token list is full', async (t) => {
  const cluster = newCluster()
  await using mesh = await startManager(cluster)
  const once = Array.from({ length: ONE_TIME_TOKENS_MAX }, (_, n): OneTimeSecret => {
    return { role: n === 200 ? 'manager' : 'worker', secret: newJoinSecret(systemRandom) }
  })
  cluster.secrets = { ...cluster.secrets, once }
  const secret = once[200]?.secret ?? ''
  const seed = systemRandom.bytes(32)
  const joined = await tryJoin(mesh, formatJoinToken(cluster.root.publicKey, secret), seed)
  t.deepEqual(joined.admission, { clusterId: 'c', role: 'manager' })
  const { nodeId, peerId } = nodeKey(seed)
  const expected = {
    nodeId,
    peerId,
    role: 'manager',
    oneTimeSecret: secret,
    details: { port: 1 },
  } as const
  t.deepEqual(cluster.admitted, [expected])
  cluster.secrets = { ...cluster.secrets, once: [] }
  const late = await rejectionOf(
    tryJoin(mesh, formatJoinToken(cluster.root.publicKey, once[0]?.secret ?? '')),
  )
  t.is(late.code, 'UNAUTHENTICATED')
  t.regex(late.message, /^join token: invalid or rotated secret/)
})

/**
 * Starts a join with `secret` and returns the manager's challenge. If `name` is given, it is sent
 * as the token ID.
 */
async function requestChallenge(
  t: ExecutionContext,
  { self }: MeshHost,
  { secret, name }: { readonly secret: string; readonly name?: Uint8Array },
): Promise<{
  readonly challenge: JoinChallenge
  readonly isProven: boolean
  admitted(): Promise<string>
}> {
  const seed = systemRandom.bytes(32)
  const gate = { isMember: () => false, admitsNonMembers: () => false }
  const host = await startHost(components, { privateKeySeed: seed, listenAddresses: [] }, gate)
  t.teardown(() => host.stop())
  const signal = timeoutSignal()
  const connection = await host.dial(self.addresses[0] ?? '', undefined, signal)
  const exchange = new JoinExchange(
    await connection.newStream(JOIN_PROTOCOL, { signal }),
    JOIN_MESSAGE_BYTES_MAX,
  )
  const joinerNonce = systemRandom.bytes(32)
  const hello = { type: 'hello', version: JOIN_VERSION, nonce: joinerNonce } as const
  await exchange.send(name === undefined ? hello : { ...hello, token: name })
  const challenge = expectType(await exchange.receive(signal), 'challenge')
  const ids = { managerPeerId: self.peerId, joinerPeerId: nodeKey(seed).peerId }
  const context = { ...ids, managerNonce: challenge.nonce, joinerNonce }
  const proofs = [challenge.workerProof, challenge.managerProof, ...challenge.onceProofs]
  return {
    challenge,
    isProven: proofs.some((proof) => isJoinProof(proof, secret, 'manager', context)),
    admitted: async () => {
      await exchange.send({
        type: 'proof',
        proof: joinProof(secret, 'joiner', context),
        details: 1,
      })
      return (await exchange.receive(signal)).type
    },
  }
}

test.serial(
  'a manager sends a proof only for the given token ID, or for all tokens if there is no ID',
  async (t) => {
    const cluster = newCluster()
    await using mesh = await startManager(cluster)
    const once = [{ role: 'worker', secret: newJoinSecret(systemRandom) }] as const
    cluster.secrets = { ...cluster.secrets, once }
    const { secret } = once[0]
    const named = await requestChallenge(t, mesh, { secret, name: tokenId(secret) })
    t.true(named.isProven)
    t.deepEqual(named.challenge.onceProofs, [])
    t.is(await named.admitted(), 'admitted')
    const unknown = newJoinSecret(systemRandom)
    const wrong = await requestChallenge(t, mesh, { secret: unknown, name: tokenId(unknown) })
    t.false(wrong.isProven)
    t.is(await wrong.admitted(), 'refused')
    const old = await requestChallenge(t, mesh, { secret })
    t.true(old.isProven)
    t.is(old.challenge.onceProofs.length, 1)
    t.is(await old.admitted(), 'admitted')
  },
)

test.serial('a challenge is bounded in size and may omit the one-time proofs', (t) => {
  const proof = systemRandom.bytes(32)
  const { onceProofs: _, ...plain }: JoinChallenge = {
    type: 'challenge',
    rootPublicKey: proof,
    certificate: systemRandom.bytes(1024),
    nonce: proof,
    workerProof: proof,
    managerProof: proof,
    onceProofs: [],
  }
  const challenge = (proofs: unknown) => {
    return encodeJoin({ ...plain, onceProofs: proofs } as JoinChallenge)
  }
  const largest = challenge(Array.from({ length: ONE_TIME_TOKENS_MAX }, () => proof))
  t.true(largest.length < JOIN_MESSAGE_BYTES_MAX)
  t.deepEqual(decodeJoin(encodeJoin(plain as JoinChallenge)), { ...plain, onceProofs: [] })
  for (const wrong of [7, ['x'], Array.from({ length: ONE_TIME_TOKENS_MAX + 1 }, () => proof)]) {
    t.throws(() => decodeJoin(challenge(wrong)), { code: 'UNAUTHENTICATED' })
  }
})

test.serial(
  'the joining node rejects another cluster’s token and reports both digests',
  async (t) => {
    const cluster = newCluster()
    await using mesh = await startManager(cluster)
    const foreign = newClusterRoot(systemRandom).publicKey
    const error = await rejectionOf(tryJoin(mesh, formatJoinToken(foreign, cluster.secrets.worker)))
    t.is(error.code, 'UNAUTHENTICATED')
    t.true(error.message.includes(rootDigest(foreign)))
    t.true(error.message.includes(rootDigest(cluster.root.publicKey)))
    t.deepEqual(cluster.admitted, [])
  },
)

test.serial('a certificate that belongs to another node is rejected', async (t) => {
  const cluster = newCluster()
  await using real = await startManager(cluster)
  await using thief = await loopbackMesh()
  thief.serveJoins(createAuthority(cluster, real.self.peerId))
  const error = await rejectionOf(tryJoin(thief, tokenFor(cluster)))
  t.is(error.code, 'UNAUTHENTICATED')
  t.regex(error.message, /belongs to another node/)
})

test.serial('a certificate from another root is rejected', async (t) => {
  const cluster = newCluster()
  const impostor = newCluster()
  await using mesh = await loopbackMesh()
  mesh.serveJoins({
    ...createAuthority(impostor, mesh.self.peerId),
    rootPublicKey: () => cluster.root.publicKey,
  })
  const error = await rejectionOf(tryJoin(mesh, tokenFor(cluster)))
  t.is(error.code, 'UNAUTHENTICATED')
  t.regex(error.message, /not signed by the root key/)
})

test.serial('a manager that does not know the secret gets no proof', async (t) => {
  const cluster = newCluster()
  await using mesh = await loopbackMesh()
  const unrelated = newCluster()
  mesh.serveJoins({
    ...createAuthority(cluster, mesh.self.peerId),
    secrets: () => unrelated.secrets,
  })
  t.is((await rejectionOf(tryJoin(mesh, tokenFor(cluster)))).code, 'UNAUTHENTICATED')
  t.deepEqual(cluster.admitted, [])
})

test.serial('a worker replies that it is not a manager', async (t) => {
  const cluster = newCluster()
  await using worker = await loopbackMesh()
  worker.serveJoins({
    ...createAuthority(cluster, worker.self.peerId),
    certificate: () => undefined,
  })
  const error = await rejectionOf(tryJoin(worker, tokenFor(cluster)))
  t.is(error.code, 'FAILED_PRECONDITION')
  worker.serveJoins({
    ...createAuthority(cluster, worker.self.peerId),
    secrets: () => {
      throw new SwarmError('NOT_MANAGER', 'no data key')
    },
  })
  t.is((await rejectionOf(tryJoin(worker, tokenFor(cluster)))).code, 'FAILED_PRECONDITION')
})

test.serial('the error for an unreachable address names the address and the cause', async (t) => {
  const cluster = newCluster()
  const unreachable = { self: { nodeId: '', peerId: '', addresses: ['/ip4/127.0.0.1/tcp/1'] } }
  const error = await rejectionOf(tryJoin(unreachable, tokenFor(cluster)))
  t.is(error.code, 'UNAVAILABLE')
  t.is(error.message, 'cannot reach the manager at 127.0.0.1:1')
  t.regex(String(error.cause), /ECONNREFUSED/)
})

test.serial('a malformed token is rejected before any dial', async (t) => {
  const cluster = newCluster()
  await using mesh = await startManager(cluster)
  t.is((await rejectionOf(tryJoin(mesh, 'SWMTKN-1-abc-def'))).code, 'INVALID_ARGUMENT')
})

test.serial('an admission that fails is reported with its own code', async (t) => {
  const cluster = newCluster()
  await using mesh = await loopbackMesh()
  mesh.serveJoins({
    ...createAuthority(cluster, mesh.self.peerId),
    admit: () => Promise.reject(new SwarmError('NO_LEADER', 'swarm: no leader')),
  })
  t.is((await rejectionOf(tryJoin(mesh, tokenFor(cluster)))).code, 'NO_LEADER')
})

test.serial('losing the connection during admission fails only the join', async (t) => {
  for (const outcome of ['resolve', 'reject'] as const) {
    const cluster = newCluster()
    await using mesh = await loopbackMesh()
    const [started, admission] = [Promise.withResolvers<void>(), Promise.withResolvers<unknown>()]
    mesh.serveJoins({
      ...createAuthority(cluster, mesh.self.peerId),
      admit: () => {
        started.resolve()
        return admission.promise
      },
    })
    const joining = rejectionOf(tryJoin(mesh, tokenFor(cluster)))
    await started.promise
    await mesh.close()
    admission[outcome](new SwarmError('NO_LEADER', 'swarm: no leader'))
    t.is((await joining).code, 'UNAVAILABLE')
  }
})

test.serial('an address is throttled after many failures', async (t) => {
  const cluster = newCluster()
  await using mesh = await startManager(cluster)
  const wrong = formatJoinToken(cluster.root.publicKey, newJoinSecret(systemRandom))
  const codes: unknown[] = []
  for (let round = 0; round < 12; round += 1)
    codes.push((await rejectionOf(tryJoin(mesh, wrong))).code)
  t.is(codes[0], 'UNAUTHENTICATED')
  t.is(codes.at(-1), 'RESOURCE_EXHAUSTED')
})

test.serial('neither the secret nor the role is sent before admission', async (t) => {
  const cluster = newCluster()
  const seed = systemRandom.bytes(32)
  const { peerId } = nodeKey(seed)
  const server = new JoinServer(
    { ...components, authority: createAuthority(cluster, peerId) },
    { peerId },
  )
  const host = await startHost(
    components,
    { privateKeySeed: seed, listenAddresses: ['/ip4/127.0.0.1/tcp/0'] },
    { isMember: () => false, admitsNonMembers: () => true },
  )
  t.teardown(() => host.stop())
  const wire: Uint8Array[] = []
  await host.handle(JOIN_PROTOCOL, (stream, connection) => {
    server.onStream(recordTraffic(stream, wire), connection)
  })
  const self = { nodeId: '', peerId, addresses: host.addresses() }
  await tryJoin({ self }, tokenFor(cluster))
  t.is(cluster.admitted.length, 1)
  t.true(wire.length >= 4)
  const bytes = Buffer.concat(wire)
  for (const secret of [cluster.secrets.worker, cluster.secrets.manager]) {
    t.false(bytes.includes(secret))
    t.false(bytes.includes(base36Bytes(secret)))
  }
  const beforeAdmission = Buffer.concat(wire.slice(0, -1))
  t.false(beforeAdmission.includes('"worker"'))
  t.true(bytes.includes('admitted'))
})

/** Wraps `stream` so that every byte sent or received is appended to `wire`. */
function recordTraffic(stream: Stream, wire: Uint8Array[]): MuxedStream {
  stream.addEventListener('message', (event) => wire.push(Uint8Array.from(event.data.subarray())))
  return new Proxy(stream, {
    get: (target, key) => {
      const value: unknown = Reflect.get(target, key)
      if (typeof value !== 'function') return value
      const method = value.bind(target) as (...args: unknown[]) => unknown
      if (key !== 'send') return method
      return (data: Uint8Array) => {
        wire.push(Uint8Array.from(data))
        return method(data)
      }
    },
  })
}

function base36Bytes(digits: string): Buffer {
  let value = 0n
  for (const digit of digits) value = value * 36n + BigInt(Number.parseInt(digit, 36))
  return Buffer.from(value.toString(16).padStart(32, '0'), 'hex')
}
