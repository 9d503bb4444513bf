/**
 * Checks nodes whose disk is a copy: either restored from an old backup or cloned from a running
 * machine.
 */
import { cpSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { DUPLICATE_REPORT_MS } from '../../src/mesh/links/duplicate-identity.ts'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'

/**
 * The warning about a cloned node. If one of the two machines is reachable only through another
 * node, the warning gives no address for it.
 */
const DUPLICATE_WARNING =
  /runs on two machines, at (172.31.98.3 and 172.31.98.4|.* and an unknown address)/

testRequiring('namespaces').serial(
  'a node with a restored disk does not vote but can rejoin, and all nodes report a cloned disk',
  async (t) => {
    t.timeout(240_000)
    using hosts = new TestHosts('skt-2', '172.31.98', 4)
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    const [first, second] = [swarm.node(0), swarm.node(1)]
    const [third, clone] = [swarm.node(2), swarm.node(3)]
    await skeinOk(first, 'swarm', 'init')
    await swarm.join(second, 'manager')
    await swarm.join(third, 'manager')
    await swarm.untilReady(first, 3)
    const swarmDirectory = join(second.dataDirectory, 'swarm')
    const backup = join(swarm.directory, 'backup')
    await second.kill('SIGTERM')
    cpSync(swarmDirectory, backup, { recursive: true })
    await second.start()
    await swarm.untilReady(first, 3)
    for (const name of ['a', 'b', 'c']) await skeinOk(first, 'network', 'create', name)
    await until('the second node to see the networks', async () => {
      return (await skeinOk(second, 'network', 'ls')).includes(' c ')
    })

    await second.kill('SIGTERM')
    rmSync(swarmDirectory, { recursive: true })
    cpSync(backup, swarmDirectory, { recursive: true })
    for (const attempt of ['first', 'second']) {
      await second.start()
      await until(`the restored disk to be reported on the ${attempt} start`, async () => {
        const { stdout } = await skein(second, 'info')
        return /Swarm: error[^]*its disk was restored from a backup, cloned/.test(stdout)
      })
      if (attempt === 'first') await second.kill('SIGTERM')
    }
    t.notRegex(await skeinOk(first, 'status'), /two machines/)
    await skeinOk(second, 'swarm', 'leave', '--force')
    await swarm.join(second, 'worker')

    await third.kill('SIGTERM')
    await clone.kill('SIGTERM')
    cpSync(join(third.dataDirectory, 'swarm'), join(clone.dataDirectory, 'swarm'), {
      recursive: true,
    })
    await third.start()
    // One of the three managers has left, so no write can commit without the third node.
    await until('the third node to catch up', async () => {
      await skein(first, 'network', 'create', 'd')
      return (await skein(third, 'network', 'ls')).stdout.includes(' d ')
    })
    await clone.start()
    for (const observer of [first, second]) {
      await until(`${observer.options.name} to report both machines`, async () => {
        const { stdout, stderr } = await skein(observer, 'info')
        return DUPLICATE_WARNING.test(stdout + stderr)
      })
    }
    t.regex(JSON.stringify(await api(first.socket, 'GET', '/nodes')), DUPLICATE_WARNING)
    // The machine that has fallen behind has no links, but a restarted manager still learns of it.
    await until('one of the two machines to fall behind', async () => {
      await skein(first, 'node', 'update', '--label-add', `write=${Date.now()}`, first.options.name)
      const reports = await Promise.all([third, clone].map((node) => skein(node, 'status')))
      return reports.some(({ stdout }) => stdout.includes('raft log'))
    })
    await first.kill('SIGTERM')
    await first.start()
    const isReported = async (): Promise<boolean> =>
      /cloned: two machines run as this node/.test((await skein(first, 'status')).stdout)
    await until('the restarted manager to report the clone', isReported, DUPLICATE_REPORT_MS)
  },
)
