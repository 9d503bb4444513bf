/**
 * Checks the effects of swarm, ingress and node settings on two hosts: on the network, in
 * containers and on disk.
 */
import { readFileSync, readdirSync } from 'node:fs'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { namespaceOf } from '../harness/task-dns.ts'
import { runningTasks } from '../harness/running-tasks.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial

/** Number of Raft log entries to write, which exceeds the swarm's snapshot interval. */
const ENTRIES = 60

function hasSnapshot({ dataDirectory }: Daemon): boolean {
  const files = readdirSync(dataDirectory, { recursive: true, encoding: 'utf8' })
  return files.some((name) => name.endsWith('.snap'))
}

kernelTest('swarm, ingress and node settings take effect', async (t) => {
  using hosts = new TestHosts('skt-w', '172.31.88', 2)
  const env = { SKEIN_NODE_GENERIC_RESOURCE: 'gpu=one,gpu=two' }
  await using swarm = new HostSwarm(hosts, 2, [{}, { env }])
  const [first, second] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await skeinOk(first, 'swarm', 'init', '--data-path-port', '5789', '--snapshot-interval', '50')
  await swarm.join(second, 'worker')
  await swarm.untilReady(first, 2)
  await swarm.loadImage()

  const create = (...args: readonly string[]): Promise<string> =>
    skeinOk(first, 'service', 'create', '--detach', ...args, IMAGE)
  await create('--name', 'gpu-user', '--replicas', '3', '--generic-resource', 'gpu=1')
  const gpus = await until('both tasks to be assigned a GPU', async () => {
    // A container's process has no environment until it has executed its program.
    const environments = swarm.containerPids([second]).flatMap((pid) => {
      const text = readFileSync(`/proc/${pid}/environ`, 'utf8')
      return /DOCKER_RESOURCE_GPU=(\w+)/.exec(text)?.[1] ?? []
    })
    const [waiting] = (await swarm.tasks(first)).filter(({ Status }) => Status.State === 'pending')
    const isReported = waiting?.Status.Err?.includes('insufficient resources on 2 nodes') === true
    return environments.length === 2 && isReported && environments
  })
  t.deepEqual(gpus.toSorted(), ['one', 'two'])
  t.regex(await skeinOk(first, 'node', 'inspect', 'n2'), /"Kind": "gpu",\s+"Value": "one"/)

  await skeinOk(first, 'network', 'create', '--driver', 'overlay', 'front')
  const web = ['--name', 'web', '--mode', 'global', '--network', 'front', '--publish', '8080:80']
  await create(...web)
  const rejected = await skein(first, 'network', 'rm', 'ingress')
  t.regex(rejected.stderr, /cannot be removed because service \w+ depends on it/)
  await skeinOk(first, 'service', 'rm', 'web')
  await skeinOk(first, 'network', 'rm', 'ingress')
  await create(...web)
  await until('a task to report the missing ingress network', async () => {
    const tasks = await swarm.tasks(first)
    return tasks.some(({ Status }) => Status.Err?.includes('there is no ingress network') === true)
  })
  const mtu = ['--opt', 'com.docker.network.driver.mtu=1300']
  const range = ['--driver', 'overlay', '--ingress', '--subnet', '10.99.0.0/24']
  await skeinOk(first, 'network', 'create', ...range, ...mtu, 'doors')
  const tasks = await until('a task on each node', async () => {
    const running = await runningTasks(first, 'web')
    return running.length === 2 && running
  })
  const [firstNamespace, secondNamespace] = [namespaceOf(at(tasks, 0)), namespaceOf(at(tasks, 1))]
  t.regex(runInside(firstNamespace, 'ip', 'link', 'show', 'eth0'), /mtu 1300/)
  const output = runInside(secondNamespace, 'ip', '-4', '-o', 'addr', 'show', 'dev', 'eth0')
  const address = /inet ([^/]+)\//.exec(output)?.[1] ?? ''
  const responds = (from: string, url: string): boolean => {
    try {
      return runInside(from, 'curl', '-s', '-m', '3', '-o', '/dev/null', '-w', 'ok', url) === 'ok'
    } catch {
      return false
    }
  }
  await until('a response through the tunnel', () =>
    Promise.resolve(responds(firstNamespace, `http://${address}/`)),
  )
  const [from = ''] = hosts.names
  const port = `http://${hosts.addresses[1]}:8080/`
  await until('a response on the published port', () => Promise.resolve(responds(from, port)))
  t.regex(hosts.run(0, 'ip', '-d', 'link', 'show', 'type', 'vxlan'), /dstport 5789/)

  for (let number = 0; number < ENTRIES; number += 1) {
    await api(first.socket, 'POST', '/configs/create', { Name: `config-${number}`, Data: 'eA==' })
  }
  for (const node of swarm.daemons) {
    await until(`a snapshot on ${node.options.name}`, () => Promise.resolve(hasSnapshot(node)))
  }
})
