/* Tests for the cluster's keys and tokens, and for how a manager admits nodes. */
import { mkdtemp, readdir, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { systemRandom } from '../../base/random.ts'
import { verifyCertificate } from '../../identity/certificate.ts'
import { rootDigest } from '../../identity/cluster-root.ts'
import { parseJoinToken, type JoinRole } from '../../identity/join-token.ts'
import { nodeKey } from '../../identity/node-key.ts'
import { ONE_TIME_TOKENS_MAX } from '../../identity/one-time-secrets.ts'
import type { JoinAuthority, JoiningNode } from '../../mesh/join/join-server.ts'
import { FIRST_FORMAT, LATEST_FORMAT } from '../../store/format.ts'
import { Store } from '../../store/store.ts'
import { clusterDraft, FIXTURE_TIME, nodeDraft } from '../../store/testing/fixtures.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import { ClusterKeys } from '../keys/cluster-keys.ts'
import {
  CONTENDED_ATTEMPTS_MAX,
  proposeContended,
} from '../../store/transactions/contended-proposal.ts'
import { joinAuthority, type Admission } from './join-authority.ts'

type Teardown = (clean: () => Promise<void>) => void

async function temporaryDirectory(teardown: Teardown): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'skein-joining-'))
  teardown(() => rm(path, { recursive: true }))
  return path
}

const MANAGER = { ...nodeKey(systemRandom.bytes(32)), nodeId: 'boss' }

function otherKeys(path: string): Promise<ClusterKeys> {
  return ClusterKeys.open(path, { random: systemRandom, self: nodeKey(systemRandom.bytes(32)) })
}

/** A store that holds a cluster object and the manager `boss`. The cluster's keys are in `path`. */
class TestCluster implements Proposer {
  readonly store = new Store()
  readonly path: string
  readonly keys: ClusterKeys
  readonly authority: JoinAuthority
  /** Runs before each transaction, to simulate a concurrent write. */
  beforePropose: () => void = () => {}

  private constructor(path: string, keys: ClusterKeys) {
    this.path = path
    this.keys = keys
    this.authority = joinAuthority({ store: this.store, keys, proposer: this }, 'boss')
  }

  static async create(teardown: Teardown, format: number = LATEST_FORMAT): Promise<TestCluster> {
    const path = await temporaryDirectory(teardown)
    const keys = await ClusterKeys.open(path, { random: systemRandom, self: MANAGER })
    const { rootPublicKey, sealedSecrets, certificate } = await keys.create(MANAGER.peerId)
    const cluster = new TestCluster(path, keys)
    const { peerId } = MANAGER
    const boss = { spec: { Role: 'manager', Availability: 'active' }, peerId, certificate } as const
    cluster.apply([
      {
        type: 'create',
        table: 'cluster',
        object: clusterDraft({ rootPublicKey, sealedSecrets, format }),
      },
      { type: 'create', table: 'nodes', object: nodeDraft('boss', boss) },
    ])
    return cluster
  }

  apply(actions: readonly Action[]): { readonly index: number } {
    const index = this.store.index + 1
    const transaction = { requestId: `r${index}`, at: FIXTURE_TIME, actions }
    const result = this.store.applyTransaction(transaction, index)
    if (result.ok) return { index }
    throw new SwarmError(result.code, result.message)
  }

  async propose(actions: readonly Action[]): Promise<{ readonly index: number }> {
    await Promise.resolve()
    this.beforePropose()
    return this.apply(actions)
  }

  addOneTimeSecret(role: JoinRole): string {
    const { secret } = this.keys.newOneTimeToken(this.store)
    this.apply([this.keys.addOneTimeToken(this.store, { role, secret })])
    return secret
  }

  usedBy(secret: string): string | undefined {
    return this.keys.secrets(this.store).once.find((candidate) => candidate.secret === secret)
      ?.usedBy
  }

  admit(node: JoiningNode): Promise<Admission> {
    return this.authority.admit(node) as Promise<Admission>
  }
}

function newNode(
  role: JoinRole,
  oneTimeSecret?: string,
  addresses = ['/ip4/127.0.0.1/tcp/1'],
): JoiningNode {
  const { nodeId, peerId } = nodeKey(systemRandom.bytes(32))
  const { description, advertiseHost } = nodeDraft(nodeId)
  const details = {
    addresses,
    advertiseHost,
    availability: 'active',
    description,
    format: LATEST_FORMAT,
  }
  return {
    nodeId,
    peerId,
    role,
    details,
    ...(oneTimeSecret === undefined ? {} : { oneTimeSecret }),
  }
}

const ALREADY_USED = {
  code: 'UNAUTHENTICATED',
  message: 'the join token has already been used; ask a manager for a new one',
}

test('a new cluster has two tokens with its root digest, and a certified first manager', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const { keys, store } = cluster
  const { rootPublicKey } = store.cluster() ?? clusterDraft()
  const tokens = keys.tokens(store)
  t.not(tokens.worker, tokens.manager)
  for (const token of [tokens.worker, tokens.manager]) {
    t.is(parseJoinToken(token).rootDigest, rootDigest(rootPublicKey))
  }
  const certificate = store.get('nodes', 'boss')?.certificate ?? new Uint8Array()
  t.is(verifyCertificate(rootPublicKey, certificate).peerId, MANAGER.peerId)
  const { peerId } = nodeKey(systemRandom.bytes(32))
  cluster.apply([{ type: 'create', table: 'nodes', object: nodeDraft('x', { peerId }) }])
  const node = store.get('nodes', 'x')
  if (node !== undefined) cluster.apply(keys.certify(store, node))
  const later = store.get('nodes', 'x')?.certificate ?? new Uint8Array()
  t.like(verifyCertificate(rootPublicKey, later), { peerId, serial: 2 })
})

test('the data key survives a restart, can be copied to another node, and can be removed', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const { store, keys, path } = cluster
  t.is((await stat(join(path, 'data.key'))).mode & 0o777, 0o600)
  const again = await ClusterKeys.open(path, { random: systemRandom, self: MANAGER })
  t.deepEqual(again.tokens(store), keys.tokens(store))
  const other = await otherKeys(await temporaryDirectory(t.teardown))
  t.throws(() => other.secrets(store), { code: 'NOT_MANAGER' })
  await other.file.write(keys.dataKey(store) ?? new Uint8Array())
  t.deepEqual(other.tokens(store), keys.tokens(store))
  await other.file.remove()
  t.throws(() => other.tokens(store), { code: 'NOT_MANAGER' })
  await keys.file.remove()
  t.deepEqual(await readdir(path), [])
})

test('secrets cannot be decrypted with the wrong data key or without a cluster', async (t) => {
  const { store } = await TestCluster.create(t.teardown)
  const other = await otherKeys(await temporaryDirectory(t.teardown))
  await other.file.write(systemRandom.bytes(32))
  t.throws(() => other.secrets(store), { code: 'STORAGE_CORRUPT' })
  t.throws(() => other.secrets(new Store()), { code: 'UNAVAILABLE' })
})

test('rotation changes one role’s token, keeps the root, and revokes its one-time tokens', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const { keys, store } = cluster
  const before = keys.tokens(store)
  const [worker, manager] = [
    cluster.addOneTimeSecret('worker'),
    cluster.addOneTimeSecret('manager'),
  ]
  const used = cluster.addOneTimeSecret('worker')
  await cluster.admit(newNode('worker', used))
  cluster.apply([keys.rotateTokens(store, { worker: true, manager: false })])
  const after = keys.tokens(store)
  t.not(after.worker, before.worker)
  t.is(after.manager, before.manager)
  const remaining = keys.secrets(store).once.map(({ secret }) => secret)
  t.deepEqual(remaining, [manager, used])
  await t.throwsAsync(cluster.admit(newNode('worker', worker)), {
    message: /invalid or rotated secret/,
  })
  t.is(store.list('nodes').length, 2)
})

test('the log gives the data key to a new manager, but not to a worker', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const [worker, manager] = [newNode('worker'), newNode('manager')]
  t.is((await cluster.admit(worker)).dataKey, undefined)
  t.is((await cluster.admit(manager)).dataKey, undefined)
  t.deepEqual(
    cluster.store.list('managerKeys').map(({ id }) => id),
    [manager.nodeId],
  )
})

test('in format 1, the reply gives the data key to a manager, but not to a worker', async (t) => {
  const cluster = await TestCluster.create(t.teardown, FIRST_FORMAT)
  const worker = await cluster.admit(newNode('worker'))
  t.is(worker.dataKey, undefined)
  t.is(worker.members.length, 2)
  const manager = await cluster.admit(newNode('manager'))
  t.deepEqual(manager.dataKey, cluster.keys.dataKey(cluster.store))
  t.is(manager.members.length, 3)
})

test('a one-time token admits one node, and a second attempt changes nothing', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const secret = cluster.addOneTimeSecret('worker')
  const first = newNode('worker', secret)
  t.is((await cluster.admit(first)).role, 'worker')
  t.is(cluster.usedBy(secret), first.peerId)
  const { index } = cluster.store
  await t.throwsAsync(cluster.admit(newNode('worker', secret)), ALREADY_USED)
  t.is(cluster.store.index, index)
  t.is(cluster.store.list('nodes').length, 2)
})

test('a node whose reply was lost is admitted again with its current addresses', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const secret = cluster.addOneTimeSecret('manager')
  const first = newNode('manager', secret)
  const once = await cluster.admit(first)
  const details = { ...(first.details as object), addresses: ['/ip4/127.0.0.2/tcp/2'] }
  const again = await cluster.admit({ ...first, details })
  t.deepEqual(again.dataKey, once.dataKey)
  t.deepEqual(cluster.store.get('nodes', first.nodeId)?.addresses, ['/ip4/127.0.0.2/tcp/2'])
  t.is(cluster.store.list('nodes').length, 2)
})

test('a removed node cannot rejoin with its one-time token', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const first = newNode('worker', cluster.addOneTimeSecret('worker'))
  await cluster.admit(first)
  cluster.apply([{ type: 'remove', table: 'nodes', id: first.nodeId }])
  await t.throwsAsync(cluster.admit(first), ALREADY_USED)
  t.is(cluster.store.list('nodes').length, 1)
})

test('when several nodes race with one token, exactly one is admitted', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const secret = cluster.addOneTimeSecret('worker')
  const candidates = Array.from({ length: 5 }, () => newNode('worker', secret))
  const outcomes = await Promise.allSettled(candidates.map((candidate) => cluster.admit(candidate)))
  const rejected = outcomes.filter((candidate) => candidate.status === 'rejected')
  t.is(rejected.length, 4)
  for (const { reason } of rejected) t.is((reason as Error).message, ALREADY_USED.message)
  t.is(cluster.store.list('nodes').length, 2)
})

test('concurrent joins with different one-time tokens all succeed', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const nodes = Array.from({ length: 9 }, () =>
    newNode('worker', cluster.addOneTimeSecret('worker')),
  )
  await Promise.all(nodes.map((candidate) => cluster.admit(candidate)))
  t.is(cluster.store.list('nodes').length, 10)
  for (const { oneTimeSecret = '', peerId } of nodes) t.is(cluster.usedBy(oneTimeSecret), peerId)
})

test('a token that is rotated between authentication and admission is rejected', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const secret = cluster.addOneTimeSecret('worker')
  cluster.beforePropose = () => {
    cluster.beforePropose = () => {}
    cluster.apply([cluster.keys.rotateTokens(cluster.store, { worker: true, manager: false })])
  }
  await t.throwsAsync(cluster.admit(newNode('worker', secret)), { code: 'UNAUTHENTICATED' })
  t.is(cluster.store.list('nodes').length, 1)
})

test('a member that rejoins with another role is rejected, and the token stays unused', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const first = newNode('worker')
  await cluster.admit(first)
  const secret = cluster.addOneTimeSecret('manager')
  const again = cluster.admit({ ...first, role: 'manager', oneTimeSecret: secret })
  await t.throwsAsync(again, { code: 'ALREADY_EXISTS', message: /promote or demote it instead/ })
  t.is(cluster.usedBy(secret), undefined)
})

test('concurrent joins by the same node create one member', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const candidate = newNode('worker')
  await Promise.all([cluster.admit(candidate), cluster.admit(candidate)])
  t.is(cluster.store.list('nodes').length, 2)
})

test('a node that is removed while it rejoins is admitted again', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  const candidate = newNode('worker')
  await cluster.admit(candidate)
  cluster.beforePropose = () => {
    cluster.beforePropose = () => {}
    cluster.apply([{ type: 'remove', table: 'nodes', id: candidate.nodeId }])
  }
  await cluster.admit(candidate)
  t.is(cluster.store.list('nodes').length, 2)
})

test('the number of unused one-time tokens is limited', async (t) => {
  const cluster = await TestCluster.create(t.teardown)
  for (let n = 0; n < ONE_TIME_TOKENS_MAX; n += 1) cluster.addOneTimeSecret('worker')
  t.throws(() => cluster.addOneTimeSecret('manager'), { code: 'RESOURCE_EXHAUSTED' })
})

test('a proposal that always conflicts with concurrent writes eventually fails', async (t) => {
  let attempts = 0
  const propose = (): Promise<never> => {
    attempts += 1
    return Promise.reject(new SwarmError('OUT_OF_SEQUENCE', 'cluster: update out of sequence'))
  }
  const error = await t.throwsAsync(proposeContended({ propose }, () => []))
  t.like(error, { code: 'RESOURCE_EXHAUSTED' })
  t.is(attempts, CONTENDED_ATTEMPTS_MAX)
})
