/** What Compose has on one host works on two nodes: fixed addresses, multicast and shared stacks. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'

const test = testRequiring('root', 'namespaces', 'nftables', 'overlays', 'busybox').serial

const project = (version: number) => `
x-common: &common
  image: ${IMAGE}
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 1ms}, restart_policy: {delay: 100ms}}
services:
  early: {<<: *common, networks: {inner: {ipv4_address: 172.29.5.${4 - version}}}}
  gate:
    <<: *common
    entrypoint: [sleep, "999"]
    environment: {ROLE: gate}
    networks: {inner: {ipv4_address: 172.29.5.${version + 1}}}
    ports: ["8080:80"]
  client:
    <<: *common
    network_mode: service:gate
    depends_on: [gate]
networks:
  inner: {ipam: {config: [{subnet: 172.29.5.0/24}]}}
`

test('fixed addresses and a shared stack survive an update and a drain', async (t) => {
  using hosts = new TestHosts('one', '198.51.100', 2)
  await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
  const [manager, file] = [swarm.node(0), join(swarm.directory, 'compose.yaml')]
  const exec = (name: string, ...command: string[]) =>
    skeinOk(manager, 'exec', `s_${name}.1`, ...command)
  const deploy = async (version: number) => {
    writeFileSync(file, project(version))
    const { code, stdout, stderr } = await skein(manager, 'deploy', '-c', file, 's')
    t.is(code, 0, stderr)
    return stdout + stderr
  }
  const untilWorking = async (fixed: string) => {
    await until('an answer at the fixed address', () => exec('early', 'wget', '-qO-', fixed))
    for (const [index, address] of hosts.addresses.entries()) {
      const get = async () => hosts.run(index, 'curl', '-sfm2', '--noproxy', '*', `${address}:8080`)
      await until(`an answer on ${address}`, get)
    }
    const nodeIds = new Set((await swarm.untilRunning(manager, 3)).map(({ NodeID }) => NodeID))
    t.is(nodeIds.size, 1)
    return [...nodeIds].join('')
  }

  t.regex(
    await deploy(1),
    /^early, gate and client stay together on node n\d, because early and gate have/m,
  )
  const nodeId = await untilWorking('172.29.5.2')
  t.is(await exec('client', 'hostname', '-i'), '172.29.5.2')
  for (const server of [[], ['127.0.0.11']]) {
    const answer = await exec('early', 'nslookup', '-type=a', 'gate.', ...server)
    t.regex(answer, /^Address: 172\.29\.5\.2$/m)
  }
  t.regex(await deploy(1), /^No changes\.$/m)

  const gate = (await swarm.running(manager)).find(({ Spec }) => Spec.ContainerSpec.Env)
  runInside(`skein-${gate?.ID}`, 'sysctl', '-w', 'net.ipv4.icmp_echo_ignore_broadcasts=0')
  for (const group of ['224.0.0.1', '255.255.255.255', '172.29.5.255'])
    t.regex(await exec('early', 'ping', '-c1', '-W5', group), /from 172\.29\.5\.2/)

  // Two services swap their addresses, and nothing else changes.
  await deploy(2)
  t.is(await exec('early', 'hostname', '-i'), '172.29.5.2')
  t.is(await untilWorking('172.29.5.3'), nodeId)
  const scaled = await skein(manager, 'service', 'scale', 's_gate=2')
  t.regex(scaled.stderr, /only one task at a time can have a fixed address/)

  await skeinOk(manager, 'node', 'update', '--availability', 'drain', nodeId)
  await until('the move', async () =>
    (await swarm.running(manager)).every((task) => task.NodeID !== nodeId),
  )
  t.not(await untilWorking('172.29.5.3'), nodeId)
  t.notRegex((await skein(manager, 'status')).stdout, /volume/)

  await skeinOk(manager, 'stack', 'rm', 's')
  for (const index of [0, 1])
    await until(
      'the bridge to go',
      async () => !hosts.run(index, 'ip', 'address').includes('172.29.5.'),
    )
})
