/**
 * Checks that a new daemon replaces a 0.2.0 keeper while preserving the API socket and DNS records.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { machine, tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { identifyProcess } from '../../src/host/process-identity.ts'
import { defined } from '../../src/base/assert.ts'
import { silentLogger } from '../../src/base/log.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { sendQuery, data } from '../../src/network/dns/testing/fixture.ts'
import { loadNative } from '../../src/host/addon.ts'
import { lockDataDirectory } from '../../src/setup/data-directory/data-lock.ts'
import { Keeper, connectToKeeper, stopKeeper } from '../../src/host/keeper/keeper.ts'
import {
  CALLER,
  WEB_ADDRESS,
  fillForwardingSlots,
  loadNames,
} from '../../src/host/testing/keeper-steps.ts'
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE } from '../harness/swarm.ts'
import { resolve } from '../harness/task-dns.ts'

const load = loadNative()
const release = earlierRelease('0.2.0')
const old = 'command' in release ? release : undefined
const missingAddon = load.type === 'absent' ? { need: 'addon', reason: load.reason } : undefined
const missing = 'need' in release ? release : missingAddon

async function isOutdated(dataDirectory: string): Promise<boolean | undefined> {
  const link = await connectToKeeper(dataDirectory)
  link?.destroy()
  return link?.isOutdated
}

/** Opens the keeper, taking the same steps in the same order as a daemon. */
async function openKeeper(directory: string): Promise<Keeper> {
  const link = await connectToKeeper(directory)
  await (await lockDataDirectory(directory)).release()
  const result = await Keeper.open({ load, log: silentLogger, link }, directory)
  if (result.type === 'absent') throw new Error(result.reason)
  return result.keeper
}

testUnless(missing).serial(
  'an old keeper is replaced even when DNS queries occupy all its forwarding slots',
  async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'skein-keeper-test-'))
    mkdirSync(join(directory, 'tasks/task'), { recursive: true })
    writeFileSync(
      join(directory, 'tasks/task/process.json'),
      JSON.stringify(identifyProcess(process.pid)),
    )
    t.teardown(async () => {
      await stopKeeper(directory)
      rmSync(directory, { recursive: true })
    })
    const checkout = join(dirname(defined(old?.command[1], 'its main file')), '../..')
    const program = join(checkout, `build/native/skein-keeper-${machine()}`)
    const child = spawn(program, [join(directory, 'keeper.sock')])
    const exited = once(child, 'exit')
    await once(child.stderr.resume(), 'close')
    const socket = join(directory, 'api.sock')
    // Neither of the first two daemons meets all the conditions for replacing the keeper.
    const first = await openKeeper(directory)
    const resolver = await loadNames(t, first, '127.0.0.55')
    await first.close()
    const locked = await openKeeper(directory)
    closeSync(await locked.listen(`unix ${socket}`))
    await locked.close()
    const lookUp = async (): Promise<unknown> =>
      data(await sendQuery(resolver, CALLER, { name: 'web' }))
    t.deepEqual(
      await lookUp(),
      [WEB_ADDRESS],
      'a daemon without DNS records must keep the existing ones',
    )
    t.true(await isOutdated(directory))
    const { ino: inode } = statSync(socket)

    await fillForwardingSlots(resolver)
    const keeper = await openKeeper(directory)
    closeSync(await keeper.listen(`unix ${socket}`))
    await loadNames(t, keeper, resolver.host)
    await keeper.close()
    t.deepEqual(await exited, [null, 'SIGKILL'])
    t.false(await isOutdated(directory))
    t.is(statSync(socket).ino, inode)
    t.deepEqual(await lookUp(), [WEB_ADDRESS])
    await stopKeeper(directory)
    t.is(
      statSync(socket, { throwIfNoEntry: false }),
      undefined,
      'the new keeper must remove the socket file',
    )
  },
)

const kernelTest = testUnless(missing ?? firstMissing('namespaces', 'nftables')).serial

kernelTest('DNS and the API socket stay available while the keeper is replaced', async (t) => {
  using hosts = new TestHosts('sktku', '172.31.141', 1)
  await using swarm = new HostSwarm(hosts, 1, [{ program: defined(old, 'release 0.2.0') }])
  const daemon = swarm.node(0)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  await skeinOk(daemon, 'network', 'create', 'front')
  const options = ['--detach', '--no-healthcheck', '--stop-signal', 'KILL', '--network', 'front']
  await skeinOk(daemon, 'service', 'create', ...options, '--name', 'web', IMAGE)
  const task = defined((await swarm.untilRunning(daemon, 1))[0], 'a task')
  const addresses = await until('the service name to resolve', () => {
    const result = resolve(task, 'web')
    return Promise.resolve(result.length > 0 && result)
  })
  const { ino: inode } = statSync(daemon.socket)
  t.true(await isOutdated(daemon.dataDirectory))

  await daemon.upgrade()
  await until('the keeper to be replaced', () => {
    return Promise.resolve(swarm.logs().includes('replaced an outdated keeper'))
  })
  t.false(await isOutdated(daemon.dataDirectory))
  await daemon.kill('SIGKILL')
  t.deepEqual(resolve(task, 'web'), addresses, 'the new keeper must answer DNS queries')
  await daemon.start()
  t.is(statSync(daemon.socket).ino, inode)
  t.deepEqual(resolve(task, 'web'), addresses)
})

kernelTest('a node outside a swarm replaces its keeper too', async (t) => {
  using hosts = new TestHosts('sktku', '172.31.141', 1)
  await using swarm = new HostSwarm(hosts, 1, [{ program: defined(old, 'release 0.2.0') }])
  const daemon = swarm.node(0)
  await swarm.start()
  await swarm.loadImage()
  // A running container keeps the keeper alive while the daemon is being upgraded.
  const container = { Image: IMAGE, StopSignal: 'KILL', HostConfig: { NetworkMode: 'none' } }
  await api(daemon.socket, 'POST', '/containers/create?name=alone', container)
  await api(daemon.socket, 'POST', '/containers/alone/start')
  const { ino: inode } = statSync(daemon.socket)
  await daemon.upgrade()
  await until('the keeper to be replaced', () => {
    return Promise.resolve(swarm.logs().includes('replaced an outdated keeper'))
  })
  t.false(await isOutdated(daemon.dataDirectory))
  t.is(statSync(daemon.socket).ino, inode)
})
