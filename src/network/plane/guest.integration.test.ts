/**
 * Tests that the data plane coexists with a host's own rules, and that neither breaks the other.
 */
import { at } from '../../base/assert.ts'
import { taskMac } from '../../host/kernel-names.ts'
import { kernelTest } from '../netlink/testing/sandbox.ts'
import { sendFrame, udpFrame } from '../testing/raw-frames.ts'
import { EXIT_NODE } from '../testing/vpn.ts'
import { CLIENT_ADDRESS, Overlay } from './testing/overlay.ts'

const FILTER = '/proc/sys/net/bridge/bridge-nf-call-iptables'

function dnat(rules: string): string {
  return `nft 'table ip balancer { chain c { type nat hook prerouting priority dstnat; ${rules}; }; }'`
}

kernelTest(
  'tasks only communicate through the node, with or without a bridge filter',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox, 1)
    const node = at(overlay.nodes, 0)
    overlay.network('front', '10.96.0.0/24')
    overlay.service('web', { front: '10.96.0.2' })
    await overlay.apply()
    const server = await overlay.task('server', node, ['front'])
    const member = await overlay.task('member', node, ['front'])
    const outsider = await overlay.task('outsider', node, [])
    await overlay.serve(server.netns, 'server')
    overlay.run(node.netns, dnat(`ip daddr 10.96.0.2 dnat to ${server.address}`))
    const counter = 'type filter hook prerouting priority 0; udp dport 99 counter'
    overlay.run(server.netns, `nft 'table ip seen { chain c { ${counter}; }; }'`)
    for (const value of ['1', '0']) {
      // A kernel without this setting does not filter.
      const read = (): string => overlay.run(node.netns, `cat ${FILTER} || echo ${value}`).trim()
      overlay.run(node.netns, `[ ! -e ${FILTER} ] || echo ${value} >${FILTER}`)
      node.plane.forget()
      t.deepEqual(at(await overlay.apply(), 0).problems, [])
      t.is(read(), value)
      const ends = { fromMac: taskMac(`${outsider.address}/24`), from: outsider.address }
      for (const toMac of [taskMac(`${server.address}/24`), 'ff:ff:ff:ff:ff:ff']) {
        for (const to of [server.address, '255.255.255.255']) {
          sendFrame(outsider.netns, udpFrame({ ...ends, toMac, to }, 99))
        }
      }
      t.is(overlay.request(member.netns, '10.96.0.2'), `server ${member.address}`)
      t.is(overlay.request(server.netns, '10.96.0.2'), 'server 10.32.1.1')
      t.is(overlay.request(outsider.netns, '10.96.0.2'), 'refused')
      t.regex(overlay.run(server.netns, 'nft list table ip seen'), /packets 0 /)
    }
  },
)

kernelTest(
  'other programs never see our packet marks, keep their own marks and cannot divert replies',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox, 2)
    const [ingress, backend] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
    overlay.run(
      backend.netns,
      `nft 'table ip other {
      chain a { type filter hook prerouting priority mangle; tcp dport 9000 meta mark set 0x4000; }
      chain b { type filter hook forward priority mangle
        tcp dport 9000 meta mark != 0x4000 drop; tcp dport != 9000 meta mark != 0 drop; }; }'`,
    )
    await overlay.apply()
    const task = await overlay.task('task', backend, [])
    await overlay.apply()
    await overlay.serve(task.netns, 'task')
    await overlay.serve(overlay.client, 'client', 9000)
    t.is(overlay.request(task.netns, CLIENT_ADDRESS, 9000), `client ${backend.address}`)
    overlay.run(ingress.netns, dnat(`tcp dport 8080 dnat to ${task.address}:80`))
    t.is(overlay.request(overlay.client, ingress.address, 8080), `task ${CLIENT_ADDRESS}`)
    // Tailscale routes to its peers in this way.
    const vpn = `ip route add ${CLIENT_ADDRESS} dev eth0 table 52; ip rule add priority 5270 table 52`
    overlay.run(backend.netns, vpn)
    t.is(overlay.request(overlay.client, ingress.address, 8080), `task ${CLIENT_ADDRESS}`)
  },
)

kernelTest(
  'a full-tunnel VPN on the host does not capture packets for tasks',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox, 2)
    const [ingress, backend] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
    overlay.network('front', '10.96.0.0/24')
    await overlay.apply()
    const local = await overlay.task('local', ingress, ['front'])
    const remote = await overlay.task('remote', backend, ['front'])
    await overlay.apply()
    await overlay.serve(remote.netns, 'remote')
    for (const { netns } of overlay.nodes) {
      overlay.run(netns, `${EXIT_NODE}; ip route add throw 192.168.0.0/16 table 52`)
    }
    t.is(overlay.request(local.netns, remote.address), `remote ${local.address}`)
    overlay.run(ingress.netns, dnat(`tcp dport 8080 dnat to ${remote.address}:80`))
    t.is(overlay.request(overlay.client, ingress.address, 8080), `remote ${CLIENT_ADDRESS}`)
    ingress.plane.forget()
    t.is(at(await overlay.apply(), 0).changes, 0)
  },
)

kernelTest(
  'a host forwards between its own networks only if it did so before the data plane was set up',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox, 3)
    const settings = ['', 'ip_forward', 'conf/eth0/forwarding']
    for (const [index, node] of overlay.nodes.entries()) {
      const lanHost = await sandbox.addNetns()
      const net = `172.30.${index}`
      overlay.run(
        node.netns,
        `ip link add lan up type veth peer name eth0 netns ${lanHost}; ip addr add ${net}.1/24 dev lan
       cd /proc/sys/net/ipv4; echo 0 >ip_forward; echo 1 | tee ${settings[index]}`,
      )
      overlay.run(lanHost, `ip addr add ${net}.2/24 dev eth0; ip link set eth0 up`)
      overlay.run(lanHost, `ip route add default via ${net}.1`)
      overlay.run(overlay.client, `ip route add ${net}.0/24 via ${node.address}`)
      await overlay.serve(lanHost, `lan${index}`)
    }
    await overlay.apply()
    const requestLan = (index: number): string =>
      overlay.request(overlay.client, `172.30.${index}.2`)
    t.deepEqual([0, 1, 2].map(requestLan), [
      'lost',
      `lan1 ${CLIENT_ADDRESS}`,
      `lan2 ${CLIENT_ADDRESS}`,
    ])
    const { netns, plane } = at(overlay.nodes, 0)
    overlay.run(netns, `nft add element ip skein_forward routed '{ eth0 }'`)
    plane.forget()
    await overlay.apply()
    t.is(
      requestLan(0),
      `lan0 ${CLIENT_ADDRESS}`,
      'forwarding that an operator allowed stays allowed',
    )
  },
)
