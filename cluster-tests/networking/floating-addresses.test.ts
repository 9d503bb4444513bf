/** Tests floating addresses with real daemons and keepalived. Failures are tested on demand. */
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { CLIENT, FloatingSite } from '../harness/floating-site.ts'
import { IMAGE } from '../harness/swarm.ts'
import { querySpeaker } from '../harness/speaker.ts'
import { netnsHost } from '../../src/network/testing/netns-sockets.ts'

const siteTest = testRequiring('namespaces', 'nftables', 'keepalived', 'ipv6')

siteTest('an address moves without a quorum', async (t) => {
  await using site = new FloatingSite('sktfa', '172.30.61')
  const { swarm, hosts, manager } = site
  const [host] = site.addresses
  await site.start()
  await swarm.loadImage()
  const flags = ['--constraint=node.role==worker', '--stop-grace-period=0s', '--no-healthcheck']
  const server = [IMAGE, 'busybox', 'nc', '-ll', '-p', '80', '-e', 'busybox', 'echo', 'hello']
  await skeinOk(manager, 'service', 'create', '-d', ...flags, `-p=${host}:8080:80`, ...server)
  const client = netnsHost(`/run/netns/${hosts.names[CLIENT]}`, at(hosts.addresses, CLIENT))
  const answer = (): Promise<string> =>
    until('an answer', () => querySpeaker(client, { host, port: 8080 }))
  t.regex(await answer(), /hello/)
  await site.untilListed(0, 'holder', 'backup')

  hosts.setLink(0, 'down')
  await swarm.cutPower(manager)
  hosts.reset(0)
  await site.untilHeldBy(1)
  t.regex(await answer(), /hello/)
})
