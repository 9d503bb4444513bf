/** Machines that boot with a token file join by themselves, with the labels of their token. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { InfoJson } from '../../src/api/system/info-json.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { TestSwarm } from '../harness/swarm.ts'

const CREATE = ['swarm', 'join-token', 'create', 'north', '--label', 'skein.site=north']
const PRIVATE = { mode: 0o600 }

/** The longest backoff is 30 s, and a search takes 5 s. */
const JOIN_TIMEOUT_MS = 60_000

function tokenPath(t: ExecutionContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'skein-token-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  return join(directory, 'join-token')
}

function untilInfo(daemon: Daemon, pattern: RegExp): Promise<boolean> {
  const matches = async () => {
    const { Swarm: swarm } = (await api(daemon.socket, 'GET', '/info')) as InfoJson
    return pattern.test(`${swarm.LocalNodeState}: ${swarm.Error}`)
  }
  return until(`info to match ${pattern}`, matches, JOIN_TIMEOUT_MS)
}

test.serial('a machine joins with labels once it can reach a manager', async (t) => {
  const path = tokenPath(t)
  await using swarm = new TestSwarm(2, 217, [{}, { env: { SKEIN_JOIN_TOKEN_FILE: path } }])
  const [manager, machine] = [swarm.node(0), swarm.node(1)]
  await manager.start()
  await skeinOk(manager, 'swarm', 'init')
  const printed = await skeinOk(manager, ...CREATE)

  // Restarting the manager instead would give the backoff time to grow.
  writeFileSync(path, printed.replace('127.217.0.1:', '127.217.0.3:'), PRIVATE)
  await machine.start()
  await untilInfo(machine, /^inactive: not joined .* cannot reach the manager/)
  t.regex((await skein(machine, 'status')).stdout, /not joined with the token file.*by itself/s)
  writeFileSync(path, printed)
  await untilInfo(machine, /^active/)
  await swarm.untilReady(manager, 2)
  const [id = ''] = (await swarm.nodes(manager)).flatMap(({ ID, Spec }) =>
    Spec.Role === 'worker' ? ID : [],
  )
  const labels = await skeinOk(manager, 'node', 'inspect', id, '--format', '{{json .Spec.Labels}}')
  t.is(labels, '{"skein.site":"north"}')
  const secret = /SWMTKN-1-\w+-(\w+)/.exec(printed)?.[1] ?? ''
  t.false(swarm.logs().includes(secret))
})

testRequiring('namespaces').serial(
  'clones find the swarm once they have a network, and stay out after a removal (long)',
  async (t) => {
    const path = tokenPath(t)
    const listenAddress = '0.0.0.0:2377'
    const clone = { listenAddress, env: { SKEIN_JOIN_TOKEN_FILE: path, SKEIN_HOSTNAME: 'till' } }
    using hosts = new TestHosts('skt-j', '10.78.63', 3)
    await using swarm = new HostSwarm(hosts, 3, [{ listenAddress }, clone, clone])
    const [manager, late, multihomed] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    hosts.run(1, 'ip', 'addr', 'flush', 'dev', 'eth0')
    hosts.run(1, 'ip', 'link', 'set', 'eth0', 'down')
    hosts.run(2, 'ip', 'link', 'add', 'wlan0', 'type', 'veth', 'peer', 'name', 'wlan1')
    hosts.run(2, 'ip', 'addr', 'add', '10.77.63.1/24', 'dev', 'wlan0')
    for (const name of ['wlan0', 'wlan1']) hosts.run(2, 'ip', 'link', 'set', name, 'up')
    await swarm.start()
    await skeinOk(manager, 'swarm', 'init')
    writeFileSync(path, await skeinOk(manager, ...CREATE, '--quiet'), PRIVATE)

    await untilInfo(late, /not listening on any network/)
    hosts.run(1, 'ip', 'link', 'set', 'eth0', 'up')
    hosts.run(1, 'ip', 'addr', 'add', `${hosts.addresses[1]}/24`, 'dev', 'eth0')
    for (const daemon of [late, multihomed]) await untilInfo(daemon, /^active/)
    await swarm.untilReady(manager, 3)
    const nodes = await swarm.nodes(manager)
    t.deepEqual(nodes.map(({ Status }) => Status.Addr).toSorted(), [...hosts.addresses])
    t.regex(await skeinOk(manager, 'swarm', 'join-token', 'ls'), /north +skein\.site=north +2 /)

    const removed = nodes.find(({ Status }) => Status.Addr === hosts.addresses[1])
    await skeinOk(manager, 'node', 'rm', '--force', removed?.ID ?? '')
    await untilInfo(late, /was removed from the swarm.*does not rejoin with the same token/)
    await swarm.cutPower(late)
    await late.start()
    await untilInfo(late, /does not rejoin with the same token/)
    t.is((await swarm.nodes(manager)).length, 2)
    t.is(late.log().match(/not listening on any network/g)?.length, 1)
  },
)
