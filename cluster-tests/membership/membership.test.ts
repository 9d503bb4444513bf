/**
 * Tests membership with real daemons: init, join, promote, demote, leave, and every kind of invalid
 * token.
 */
import { cpSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { REMOVAL_CHECK_MAX_MS } from '../../src/cluster/limits.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { nodeIdOf } from '../harness/web.ts'

async function roles(swarm: TestSwarm): Promise<string> {
  const nodes = await swarm.nodes(swarm.node(0))
  return nodes
    .map((node) => (node.ManagerStatus === undefined ? 'worker' : 'manager'))
    .toSorted()
    .join(' ')
}

test.serial('nodes are promoted and demoted, and a worker leaves and rejoins', async (t) => {
  await using swarm = new TestSwarm(3, 11)
  await swarm.start()
  await swarm.form(1)
  const first = swarm.node(0)
  t.is(await roles(swarm), 'manager worker worker')

  const ids = (await skeinOk(first, 'node', 'ls', '--quiet')).split('\n')
  t.is(ids.length, 3)
  const workers = (await swarm.nodes(first)).filter((node) => node.ManagerStatus === undefined)
  await skeinOk(first, 'node', 'promote', ...workers.map((node) => node.ID))
  await until('three managers', async () => (await roles(swarm)) === 'manager manager manager')
  for (const daemon of swarm.daemons) {
    await until(`${daemon.options.name} to accept commands`, async () => {
      return (await skein(daemon, 'node', 'ls')).code === 0
    })
  }
  const second = swarm.node(1)
  const oldId = await nodeIdOf(second)
  await skeinOk(swarm.node(2), 'node', 'demote', oldId)
  await until('two managers', async () => (await roles(swarm)) === 'manager manager worker')
  await untilInfoMatches(second, /Is Manager: false/)

  await skeinOk(second, 'swarm', 'leave')
  await until('the node that left to be down', async () => {
    return (await swarm.nodes(first)).find(({ ID }) => ID === oldId)?.Status.State === 'down'
  })
  await skeinOk(first, 'node', 'rm', oldId)
  await swarm.join(second, 'worker')
  await swarm.untilReady(first, 3)
  t.false((await swarm.nodes(first)).some(({ ID }) => ID === oldId))
})

test.serial('a worker rejects manager commands, as Docker does (long)', async (t) => {
  await using swarm = new TestSwarm(2, 12)
  await swarm.start()
  await swarm.form(1)
  const rejected = await skein(swarm.node(1), 'service', 'ls')
  t.not(rejected.code, 0)
  t.regex(rejected.stderr, /This node is not a swarm manager/)
})

test.serial(
  'joining needs a current token of the same swarm, and a manager needs --force to leave',
  async (t) => {
    await using swarm = new TestSwarm(3, 13)
    await swarm.start()
    const [first, second, foreign] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    await skeinOk(first, 'swarm', 'init')
    await skeinOk(foreign, 'swarm', 'init')
    const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'worker')
    const foreignToken = await skeinOk(foreign, 'swarm', 'join-token', '--quiet', 'worker')
    const assertRejected = async (
      invalidToken: string,
      address: string,
      expected: RegExp,
    ): Promise<void> => {
      const result = await skein(second, 'swarm', 'join', '--token', invalidToken, address)
      t.not(result.code, 0)
      t.regex(result.stderr, expected)
      const info = (await api(second.socket, 'GET', '/info')) as {
        Swarm: { LocalNodeState: string }
      }
      t.is(info.Swarm.LocalNodeState, 'inactive')
      t.is((await swarm.nodes(first)).length, 1)
    }
    const address = first.options.listenAddress
    const [prefix, version, digest, secret = ''] = token.split('-')
    const corruptedSecret = secret.startsWith('0') ? `1${secret.slice(1)}` : `0${secret.slice(1)}`
    await assertRejected('nonsense', address, /token/)
    await assertRejected(`${prefix}-${version}-${digest}-${corruptedSecret}`, address, /token/)
    await assertRejected(foreignToken, address, /is for cluster/)
    await assertRejected(token, '127.13.0.9:2377', /127\.13\.0\.9/)
    await skeinOk(first, 'swarm', 'join-token', '--rotate', '--quiet', 'worker')
    await assertRejected(token, address, /token/)
    const fresh = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'worker')
    t.not(fresh, token)
    await skeinOk(second, 'swarm', 'join', '--token', fresh, address)
    await swarm.untilReady(first, 2)

    const refused = await skein(foreign, 'swarm', 'leave')
    t.not(refused.code, 0)
    t.regex(refused.stderr, /force/)
    await skeinOk(foreign, 'swarm', 'leave', '--force')
    t.regex((await skein(foreign, 'node', 'ls')).stderr, /not a swarm manager/)
  },
)

test.serial('a one-time token admits exactly one node (long)', async (t) => {
  await using swarm = new TestSwarm(4, 16)
  await swarm.start()
  const [first, second] = [swarm.node(0), swarm.node(1)]
  const [third, fourth] = [swarm.node(2), swarm.node(3)]
  const address = first.options.listenAddress
  const createOneTimeToken = (daemon: Daemon, role: string): Promise<string> => {
    return skeinOk(daemon, 'swarm', 'join-token', '--once', '--quiet', role)
  }
  const assertRejected = async (token: string, expected: RegExp): Promise<void> => {
    const rejected = await skein(third, 'swarm', 'join', '--token', token, address)
    t.not(rejected.code, 0)
    t.regex(rejected.stderr, expected)
    const info = (await api(third.socket, 'GET', '/info')) as { Swarm: { LocalNodeState: string } }
    t.is(info.Swarm.LocalNodeState, 'inactive')
  }
  await skeinOk(first, 'swarm', 'init')
  const token = await createOneTimeToken(first, 'manager')
  t.regex(token, /^SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}$/)
  await skeinOk(second, 'swarm', 'join', '--token', token, address)
  await swarm.untilReady(first, 2)
  await assertRejected(token, /the join token has already been used; ask a manager for a new one/)
  t.is((await swarm.nodes(first)).length, 2)
  t.is(await roles(swarm), 'manager manager')

  const invalidatedToken = await createOneTimeToken(second, 'worker')
  const validToken = await createOneTimeToken(first, 'manager')
  await skeinOk(first, 'swarm', 'join-token', '--rotate', '--quiet', 'worker')
  await assertRejected(invalidatedToken, /join token: invalid or rotated secret/)

  // Two nodes race with the same token. One joins and the other gets an error.
  const results = await Promise.all(
    [third, fourth].map((daemon) => skein(daemon, 'swarm', 'join', '--token', validToken, address)),
  )
  t.is(results.filter(({ code }) => code === 0).length, 1)
  t.regex(results.map(({ stderr }) => stderr).join(''), /has already been used/)
  await swarm.untilReady(first, 3)
  t.is((await swarm.nodes(first)).length, 3)
})

test.serial(
  'a node that was offline while all managers were replaced follows the new manager (long)',
  async (t) => {
    await using swarm = new TestSwarm(3, 19)
    await swarm.start()
    await swarm.form(1)
    const [first, second, offline] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    await offline.kill()
    await skeinOk(first, 'node', 'promote', 'n2')
    await until('n2 to be a manager', async () => (await skein(second, 'node', 'ls')).code === 0)
    await skeinOk(second, 'node', 'demote', 'n1')
    await until('n1 to be demoted', async () => {
      const managers = (await swarm.nodes(second)).filter(
        (node) => node.ManagerStatus !== undefined,
      )
      return managers.length === 1
    })
    await first.kill()
    await skeinOk(second, 'node', 'update', '--label-add', 'seen=late', 'n3')
    await offline.start()
    await until('n3 to become ready', async () => {
      const nodes = await swarm.nodes(second)
      return nodes.filter((node) => node.Status.State === 'ready').length === 2
    })
    await skeinOk(second, 'node', 'promote', 'n3')
    await until('n3 to have caught up', async () => (await skein(offline, 'node', 'ls')).code === 0)
    t.regex(await skeinOk(offline, 'node', 'inspect', 'n3'), /"seen": "late"/)
  },
)

/** Waits until `skein info` matches the pattern, and returns its output. */
/** An isolated node backs off between its queries, and a busy manager may miss one of them. */
function untilInfoMatches(daemon: Daemon, pattern: RegExp): Promise<string> {
  const probe = async (): Promise<string> => {
    const info = await skeinOk(daemon, 'info')
    if (!pattern.test(info)) throw new Error(`${info}\n${daemon.log().slice(-4_000)}`)
    return info
  }
  return until(`${daemon.options.name} to report ${pattern}`, probe, REMOVAL_CHECK_MAX_MS)
}

test.serial(
  'a removed node is notified, stops its tasks and forgets the swarm (long)',
  async (t) => {
    await using swarm = new TestSwarm(3, 17)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const [first, online, offline] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    await skeinOk(first, 'service', 'create', '--detach', '--name', 'w', '--mode', 'global', IMAGE)
    await swarm.untilRunning(first, 3)
    await offline.kill()
    t.is(swarm.containerPids([online, offline]).length, 2)
    for (const name of ['n2', 'n3']) await skeinOk(first, 'node', 'rm', '--force', name)
    await offline.start()
    for (const daemon of [online, offline]) {
      const removed = /Swarm: inactive\n.*Error: manager n1 reports that this node was removed/
      await untilInfoMatches(daemon, removed)
      t.deepEqual(swarm.containerPids([daemon]), [])
      t.deepEqual(readdirSync(join(daemon.dataDirectory, 'swarm')), ['removal.txt'])
      t.regex(daemon.log(), /this node was removed from the swarm/)
      await daemon.restart()
      t.regex(await skeinOk(daemon, 'info'), removed, 'the message must survive a restart')
    }
    await swarm.join(online, 'worker')
    t.notRegex(await skeinOk(online, 'info'), /Error/)
    await swarm.untilRunning(first, 2)
  },
)

test.serial('a swarm restored from a backup does not remove unknown nodes (long)', async (t) => {
  await using swarm = new TestSwarm(2, 18)
  await swarm.start()
  const [first, second] = [swarm.node(0), swarm.node(1)]
  await skeinOk(first, 'swarm', 'init')
  await swarm.loadImage()
  await first.kill('SIGTERM')
  const backup = join(swarm.directory, 'backup')
  const data = join(first.dataDirectory, 'swarm')
  cpSync(data, backup, { recursive: true })
  await first.start()
  await swarm.join(second, 'manager')
  await swarm.untilReady(first, 2)
  await skeinOk(first, 'service', 'create', '--detach', '--name', 'w', '--mode', 'global', IMAGE)
  await swarm.untilRunning(first, 2)
  await swarm.cutPower(first)
  const originalPids = swarm.containerPids([second])

  rmSync(data, { recursive: true })
  cpSync(backup, data, { recursive: true })
  await first.start()
  const restored = /Swarm: active\n[^]*Error: manager n1 does not recognize this node/
  await untilInfoMatches(second, restored)
  // Make the restored manager's Raft log longer than the other manager's. The logs still diverge.
  for (let label = 0; label < 60; label += 1) {
    await skeinOk(first, 'node', 'update', '--label-add', `l=${label}`, 'n1')
  }
  await second.restart()
  await untilInfoMatches(second, restored)
  t.deepEqual(swarm.containerPids([second]), originalPids)
})
