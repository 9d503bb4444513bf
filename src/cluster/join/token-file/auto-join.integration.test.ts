/** Joins with labelled tokens and token files, between members that run in this process. */
import { once } from 'node:events'
import { existsSync, mkdirSync } from 'node:fs'
import { chmod, rm, writeFile } from 'node:fs/promises'
import { createServer, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import test from 'ava'
import { defined } from '../../../base/assert.ts'
import { systemClock } from '../../../base/clock.ts'
import { SwarmError } from '../../../base/errors.ts'
import { newIdentifier } from '../../../base/identifiers.ts'
import { silentLogger } from '../../../base/log.ts'
import { systemRandom } from '../../../base/random.ts'
import { unlimitedClock, until } from '../../../base/testing/until.ts'
import { parseJoinToken } from '../../../identity/join-token.ts'
import type { LabelledTokenSpec } from '../../../store/tables/labelled-tokens.ts'
import { liveSwarm, type LiveNode } from '../../testing/live-swarm.ts'

const NORTH = { Name: 'north', Labels: { 'skein.site': 'north' } }
const REQUEST = { listenAddress: '', advertiseAddress: '', availability: 'active' } as const

/** Writes the row without the API's checks. */
async function createToken(manager: LiveNode, spec: LabelledTokenSpec): Promise<string> {
  const object = { id: newIdentifier(systemRandom), spec, uses: 0 }
  await manager.member.proposer.propose([{ type: 'create', table: 'labelledTokens', object }])
  return await currentToken(manager, spec.Name)
}

function tokenRow({ member }: LiveNode, name: string) {
  return defined(member.store.find('labelledTokens', 'name', name)[0], name)
}

function currentToken(manager: LiveNode, name: string): Promise<string> {
  return manager.swarm.management.labelledToken(tokenRow(manager, name))
}

function joinWith(node: LiveNode, manager: LiveNode, token: string): Promise<void> {
  return node.swarm.join({ ...REQUEST, remoteAddresses: [manager.address], token })
}

async function writeTokenFile({ directory }: LiveNode, text: string): Promise<void> {
  await writeFile(`${directory}.token`, text, { mode: 0o600 })
}

/** Starts a node with a token file. `retry` reports a change of the host, which ends a backoff. */
async function boot(node: LiveNode, overrides: Parameters<LiveNode['start']>[0] = {}) {
  const listeners = new Set<() => void>()
  const warnings: string[] = []
  const warn = (fields: { err?: Error }, message: string): void => {
    warnings.push(fields.err?.message ?? message)
  }
  await node.start({
    log: Object.assign(Object.create(silentLogger), { warn }),
    onHostChange: (listener) => {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
    ...overrides,
  })
  await node.swarm.watchTokenFile(`${node.directory}.token`)
  const retry = (): void => {
    for (const listener of node.swarm.member === undefined ? listeners : []) listener()
  }
  const untilStatus = (pattern: RegExp): Promise<void> =>
    until(`status ${pattern}`, () => {
      retry()
      const { state, error } = node.swarm.status()
      return pattern.test(`${state}: ${error}`)
    })
  return { warnings, untilStatus }
}

test('a labelled token sets the labels with the record, and workers cannot read it', async (t) => {
  await using nodes = await liveSwarm(1)
  const { a, b, c } = nodes
  const token = await createToken(a, { ...NORTH, MaxUses: 1 })
  const firstLabels: unknown[] = []
  a.member.store.onCommit((commit) => {
    for (const change of commit.type === 'restored' ? [] : commit.changes) {
      if (change.table === 'nodes' && !change.before) firstLabels.push(change.after?.spec.Labels)
    }
  })
  await Promise.all([b.start(), c.start()])
  const results = await Promise.allSettled([joinWith(b, a, token), joinWith(c, a, token)])
  const refusals = results.flatMap((result) => (result.status === 'rejected' ? result.reason : []))
  t.regex(refusals.join(), /^[^,]*join token north: used up[^,]*$/)
  t.deepEqual(firstLabels, [NORTH.Labels])
  const worker = b.swarm.member === undefined ? c : b
  t.is(worker.member.role, 'worker')
  t.is(tokenRow(worker, 'north').uses, 1)
  t.false(JSON.stringify(tokenRow(worker, 'north')).includes(parseJoinToken(token).secret))
  await t.throwsAsync(currentToken(worker, 'north'), { code: 'NOT_MANAGER' })
  t.like(a.member.store.audit().at(-1), {
    command: 'swarm join',
    changes: [{ table: 'nodes' }, { table: 'labelledTokens', name: 'north' }],
  })
})

test("labelled tokens change with the workers' token, and with nothing else", async (t) => {
  await using nodes = await liveSwarm(1)
  const { a, b } = nodes
  const first = await createToken(a, NORTH)
  await a.swarm.management.rotateJoinTokens({ worker: false, manager: true })
  await a.member.proposer.propose(a.member.keys.rotateDataKey(a.member.store))
  await a.forceNewCluster()
  t.is(await currentToken(a, 'north'), first)

  await b.start()
  await a.swarm.management.rotateJoinTokens({ worker: true, manager: false })
  await t.throwsAsync(joinWith(b, a, first), { message: /invalid or rotated/ })
  const second = await currentToken(a, 'north')
  await joinWith(b, a, second)
  await a.swarm.management.revoke(b.member.nodeId, { force: false })
  t.not(await currentToken(a, 'north'), second)
})

test('a token that is removed, or that names a candidate for manager, admits nobody', async (t) => {
  await using nodes = await liveSwarm(1)
  const { a, b } = nodes
  await b.start()
  const candidate = await createToken(a, { Name: 'x', Labels: { 'skein.manager': 'candidate' } })
  await t.throwsAsync(joinWith(b, a, candidate), { message: /skein\.manager is not allowed/ })
  const { id } = tokenRow(a, 'x')
  await a.member.proposer.propose([{ type: 'remove', table: 'labelledTokens', id }])
  await createToken(a, { Name: 'x', Labels: {} })
  await t.throwsAsync(joinWith(b, a, candidate), { message: /invalid or rotated/ })
  t.is(a.member.store.list('nodes').length, 1)
})

test('a node reports each obstacle once, and joins when its file is corrected', async (t) => {
  await using nodes = await liveSwarm(1)
  const { a, b, d } = nodes
  const token = await createToken(a, NORTH)
  const { warnings, untilStatus } = await boot(b)
  await untilStatus(/^inactive: not joined .*b\.token: the file does not exist/)
  await writeTokenFile(b, `${token} ${d.address}`)
  await untilStatus(/cannot reach the manager .*ECONNREFUSED/)
  t.false(existsSync(join(b.directory, 'swarm')), 'no key is created')
  await writeTokenFile(b, `${(await a.swarm.management.joinTokens()).manager} ${a.address}`)
  await untilStatus(/cannot hold a manager's token/)
  t.is(a.member.store.list('nodes').length, 1)
  await chmod(`${b.directory}.token`, 0o644)
  await writeTokenFile(b, `${token} ${d.address} ${a.address}`)
  await untilStatus(/^active/)
  t.deepEqual(a.member.store.get('nodes', b.member.nodeId)?.spec.Labels, NORTH.Labels)
  await until(() => existsSync(join(b.directory, 'used-join-tokens')))
  await b.stop()
  t.deepEqual(warnings, [...new Set(warnings)])
  t.true(warnings.some((warning) => warning.includes('chmod 600')))
})

test('a node that left does not rejoin with the same token, even after a restart', async (t) => {
  await using nodes = await liveSwarm(1)
  const { a, b } = nodes
  await writeTokenFile(b, `${await createToken(a, NORTH)} ${a.address}`)
  await (await boot(b)).untilStatus(/^active/)
  // The file may be replaced while the node is a member.
  await writeTokenFile(b, `${await createToken(a, { Name: 'south', Labels: {} })} ${a.address}`)
  await b.swarm.leave({ force: false })
  await b.stop()
  const { untilStatus } = await boot(b)
  await untilStatus(/does not rejoin with the same token/)
  t.is(a.member.store.list('nodes').length, 2)
  await rm(join(b.directory, 'used-join-tokens'))
  await untilStatus(/^active/)
  t.is(tokenRow(a, 'south').uses, 1)
})

test('a join that is interrupted after the admission leaves one node and one use', async (t) => {
  await using nodes = await liveSwarm(1)
  const { a, b } = nodes
  const token = await createToken(a, { ...NORTH, MaxUses: 1 })
  await writeTokenFile(b, `${token} ${a.address}`)
  // A directory in the place of the membership file makes the join fail just after the reply.
  const blocker = join(b.directory, 'swarm', 'membership.json')
  const unsubscribe = a.member.store.onCommit(() => {
    if (a.member.store.list('nodes').length < 2) return
    unsubscribe()
    mkdirSync(join(blocker, 'blocked'), { recursive: true })
  })
  const { warnings, untilStatus } = await boot(b)
  await untilStatus(/^active/)
  t.regex(warnings.join(), /membership\.json/)
  t.is(a.member.store.list('nodes').length, 2)
  t.is(tokenRow(a, 'north').uses, 1)
})

test('a node that cannot start after its admission does not keep adding records', async (t) => {
  await using nodes = await liveSwarm(1)
  const { a, b } = nodes
  await writeTokenFile(b, `${await createToken(a, NORTH)} ${a.address}`)
  // After the first failure, the retries follow each other at once.
  let isFailed = false
  let timers = 0
  const clock = Object.create(systemClock) as typeof systemClock
  clock.after = (delayMs, callback) => {
    timers += 1
    return systemClock.after(isFailed ? 0 : delayMs, callback)
  }
  const attach = () => Promise.reject(new SwarmError('UNAVAILABLE', 'no network'))
  await (await boot(b, { attach, clock })).untilStatus(/^inactive.*no network/)
  isFailed = true
  timers = 0
  await until('twenty more attempts', () => timers > 20)
  t.is(a.member.store.list('nodes').length, 2)
  t.regex(b.swarm.status().error, /no network/)
})

test('a manual join cancels an attempt that hangs', async (t) => {
  await using nodes = await liveSwarm(1)
  const { a, b } = nodes
  const silent = createServer((socket) => socket.on('error', () => {}).resume())
  await once(silent.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => silent.close())
  const token = await createToken(a, NORTH)
  await writeTokenFile(b, `${token} 127.0.0.1:${(silent.address() as AddressInfo).port}`)
  await (await boot(b, { clock: unlimitedClock })).untilStatus(/^pending/)
  await joinWith(b, a, token)
  t.like(b.swarm.status(), { state: 'active', error: '' })
})
