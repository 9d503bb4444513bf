/** Checks what a node does and reports if a firewall or the installed nft gets in its way. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SKEIN, api, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { namespaceName } from '../../src/host/kernel-names.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { attempt } from '../harness/policy-swarm.ts'
import { IMAGE } from '../harness/swarm.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial
const iptablesTest = testRequiring('namespaces', 'nftables', 'iptables').serial
const DOCKER_RULES = ['-N DOCKER', '-A FORWARD -o docker0 -j DOCKER', '-P FORWARD DROP']
const CREATE = 'service create -d --no-healthcheck --stop-signal KILL'

/** Waits until the warnings of `info` satisfy `isExpected`. */
async function untilWarnings(node: Daemon, isExpected: (text: string) => boolean): Promise<void> {
  await until(isExpected.toString(), async () => {
    const info = (await api(node.socket, 'GET', '/info')) as { Warnings: string[] | null }
    return isExpected(info.Warnings?.join('\n') ?? '')
  })
}

kernelTest('a blocking firewall is a problem until the advice is followed', async (t) => {
  using hosts = new TestHosts('skthl', '172.31.158', 2)
  await using swarm = await HostSwarm.formed(hosts, 1)
  const node = swarm.node(0)
  // The daemon itself serves a port with the PROXY protocol, whichever balancer the kernel has.
  const flags = '--name web -p 8080:80 --label skein.proxy-protocol=v2'
  await skeinOk(node, ...`${CREATE} ${flags} ${IMAGE}`.split(' '))
  const chain = 'chain wall { type filter hook input priority 0; policy drop; iif lo accept; }'
  hosts.run(0, 'nft', `table inet host { ${chain}; }`)
  await untilWarnings(node, (text) => /resolve names.*accept input from sk\*/.test(text))
  hosts.run(0, 'nft', 'add rule inet host wall iifname { "sk*", "sv*" } accept')
  await untilWarnings(node, (text) => !text.includes('resolve names'))
  await until('the problem', async () =>
    (await skein(node, 'status')).stdout.includes('cannot reach published port 8080/tcp'),
  )
  hosts.run(0, 'nft', 'add rule inet host wall tcp dport 8080 accept')
  await t.notThrowsAsync(untilWarnings(node, (text) => !text.includes('table inet host')))
})

iptablesTest("published ports work despite Docker's FORWARD policy", async (t) => {
  using hosts = new TestHosts('skthl', '172.31.158', 2)
  await using swarm = await HostSwarm.formed(hosts, 1)
  const node = swarm.node(0)
  await skeinOk(node, ...`${CREATE} --name web -p 8080:80 ${IMAGE}`.split(' '))
  await swarm.untilRunning(node, 1)
  for (const line of DOCKER_RULES) hosts.run(0, 'iptables-nft', ...line.split(' '))
  const port = [at(hosts.names, 1), at(hosts.addresses, 0), 8080] as const
  await until('the port to answer', async () => (await attempt(port)) === 'allowed')
  await untilWarnings(node, (text) => !text.includes('FORWARD'))

  const iptables = (line: string): string => hosts.run(0, 'iptables-nft', ...line.split(' '))
  const untilRules = (pattern: RegExp): Promise<boolean> =>
    until(`rules like ${pattern}`, () => Promise.resolve(pattern.test(iptables('-S FORWARD'))))
  await untilRules(/-j DOCKER\n-A FORWARD -i sk\+ -o docker0 .*RETURN\n[^]*-o sv\+ .*ACCEPT\n$/)
  // The exception moves behind an administrator's rule, and gives way to ufw.
  iptables('-A FORWARD -i sk+ -d 192.0.2.9 -j DROP')
  await untilRules(/-j DOCKER\n.*-j DROP\n(?:.*comment skein.*\n){6}$/)
  for (const line of ['-N ufw-forward', '-A FORWARD -j ufw-forward']) iptables(line)
  await untilRules(/-j DOCKER\n.*-j DROP\n.*ufw-forward\n$/)
  iptables('-D FORWARD -j ufw-forward')
  await untilRules(/comment skein/)
  await skeinOk(node, 'swarm', 'leave', '--force')
  t.regex(iptables('-S FORWARD'), /-j DOCKER\n.*-j DROP\n$/)
})

iptablesTest(
  'tasks without a data plane keep their outside access, even after a restart',
  async (t) => {
    using hosts = new TestHosts('skthl', '172.31.158', 2)
    const program = { command: [SKEIN], flags: ['--isolation', 'copy', '--balancer', 'userspace'] }
    await using swarm = new HostSwarm(hosts, 1, [{ program }])
    const node = swarm.node(0)
    const shell = (script: string): string => hosts.run(0, 'sh', '-ec', script)
    const docker = DOCKER_RULES.map((rule) => `iptables-nft ${rule}`).join('; ')
    shell(docker)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage(node)
    await skeinOk(node, ...`${CREATE} --name web ${IMAGE}`.split(' '))
    await swarm.untilRunning(node, 1)
    const namespace = namespaceName(at(await swarm.tasks(node), 0).ID)
    const ping = ['busybox', 'ping', '-c1', '-W1', at(hosts.addresses, 1)]
    const untilReachable = (): Promise<string> =>
      until('the task to reach another host', async () => runInside(namespace, ...ping))
    await untilReachable()

    await node.kill('SIGTERM')
    shell('nft flush ruleset')
    await node.start()
    await untilReachable()
    for (const change of [`nft flush ruleset; ${docker}`, 'sysctl -w net.ipv4.ip_forward=0']) {
      shell(change)
      await untilReachable()
    }
    shell('iptables-nft -I FORWARD -j DROP')
    await untilWarnings(node, (text) => text.includes('containers cannot reach other machines'))
    await skeinOk(node, 'swarm', 'leave', '--force')
    t.notRegex(shell('iptables-nft -S; nft list tables; ip link'), /skein|: sk[0-9a-z]{8}:/)
  },
)

iptablesTest('a user-named bridge is exempted, reported and repaired', async (t) => {
  using hosts = new TestHosts('skthl', '172.31.158', 2)
  await using swarm = await HostSwarm.formed(hosts, 1)
  const node = swarm.node(0)
  const shell = (script: string): string => hosts.run(0, 'sh', '-ec', script)
  for (const command of [
    'network create -d bridge -o com.docker.network.bridge.name=shop0 shop',
    `run -d --stop-signal KILL --network shop -p 8081:80 ${IMAGE}`,
  ]) {
    await skeinOk(node, ...command.split(' '))
  }
  const port = [at(hosts.names, 1), at(hosts.addresses, 0), 8081] as const
  for (const change of [
    'ip link delete shop0',
    'ip link set shop0 down',
    'ip address flush dev shop0',
    'ip link set $(ip -br link show master shop0 | cut -d@ -f1) nomaster',
    // A legacy table causes no event, but Docker's bridge does.
    `${DOCKER_RULES.map((rule) => `iptables-legacy ${rule}; `).join('')} ip link add docker0 type bridge`,
  ]) {
    shell(change)
    await until(`an answer after: ${change}`, async () => (await attempt(port)) === 'allowed')
  }
  t.regex(shell('iptables-legacy -S'), /-o shop0 .*ACCEPT/)

  shell('iptables-legacy -I FORWARD -i shop0 -j DROP; ip link set docker0 up')
  const advice = /node-local networks cannot .* FORWARD of iptables-legacy .* sk\*, sv\*, shop0/
  await untilWarnings(node, (text) => advice.test(text))
  const { stderr } = await skein(node, ...`${CREATE} --name web ${IMAGE}`.split(' '))
  t.notRegex(stderr, /iptables-legacy/, 'services do not use that bridge')
})

/** Behaves like nft 1.0.2, which cannot put a random number into the key of a map. */
const OLD_NFT = `#!/bin/sh
[ "$1" = -f ] || exec /usr/sbin/nft "$@"
script=$(cat)
case $script in *numgen*) echo '/dev/stdin:9:45-66: Error: no integers in keys' >&2; exit 1; esac
echo "$script" | /usr/sbin/nft -f -
`

/** Returns a wrapper under which the first host finds the programs in `tools` before its own. */
function withTools(hosts: TestHosts, tools: string): string[] {
  const script = `mount --bind ${tools} /usr/local/sbin && exec "$@"`
  const unshare = ['unshare', '--mount', '--propagation', 'slave', 'sh', '-c', script, 'sh']
  return [...TestHosts.inside(at(hosts.names, 0)), ...unshare]
}

kernelTest('a network rule that nft rejects fails both checks until it is applied', async (t) => {
  const tools = mkdtempSync(join(tmpdir(), 'skein-broken-nft-'))
  t.teardown(() => rmSync(tools, { recursive: true }))
  const setNft = (script: string): void =>
    writeFileSync(join(tools, 'nft'), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  const working = 'exec /usr/sbin/nft "$@"'
  setNft(working)
  using hosts = new TestHosts('skthl', '172.31.158', 1)
  await using swarm = new HostSwarm(hosts, 1, [{ wrapper: withTools(hosts, tools) }])
  const node = swarm.node(0)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage(node)
  await skeinOk(node, ...`${CREATE} --name web ${IMAGE}`.split(' '))
  await swarm.untilRunning(node, 1)

  setNft('echo "Error: out of order" >&2; exit 1')
  const network = [{ name: 'closed', target: { services: ['web'] }, to: [] }]
  await api(node.socket, 'POST', '/skein/policy', { network })
  for (const command of ['status --check', 'policy check']) {
    const { code, stdout } = await skein(node, ...command.split(' '))
    t.is(code, 1)
    t.regex(stdout, /network rules cannot be applied: .*out of order/)
  }
  setNft(working)
  await skeinOk(node, 'policy', 'check')
  await until('the problem to end', () => skeinOk(node, 'status', '--check'))
})

kernelTest("a node whose nft rejects the balancer's rules reports nft's error", async (t) => {
  const tools = mkdtempSync(join(tmpdir(), 'skein-old-nft-'))
  t.teardown(() => rmSync(tools, { recursive: true }))
  writeFileSync(join(tools, 'nft'), OLD_NFT, { mode: 0o755 })
  using hosts = new TestHosts('skthl', '172.31.158', 1)
  const wrapper = withTools(hosts, tools)
  const program = { command: [SKEIN], flags: ['--isolation', 'copy', '--balancer', 'nftables'] }
  await using swarm = new HostSwarm(hosts, 1, [{ wrapper, program }])
  const node = swarm.node(0)
  await swarm.start()
  await swarm.form(1)
  const cause = /cannot use the nftables balancer: nft: Error: no integers in keys/
  const inspected = await skeinOk(node, 'node', 'inspect', 'self')
  t.regex(inspected, /"skein.balancer": "userspace"/)
  t.regex(inspected, cause)
  await untilWarnings(node, (text) => cause.test(text) && text.includes('1.0.3 or later'))

  const onHost = (...args: string[]): ReturnType<typeof run> =>
    run(at(wrapper, 0), [...wrapper.slice(1), SKEIN, ...args, '--data-dir', node.dataDirectory])
  const { stdout } = await onHost('doctor')
  t.regex(stdout, cause)
  t.notRegex(stdout, /install nftables|as root/)
  await node.kill('SIGTERM')
  t.like(await onHost('daemon', '--purge'), { code: 0 })
  t.is(hosts.run(0, 'nft', 'list', 'ruleset'), '')
})
