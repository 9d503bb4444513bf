/**
 * Nodes at one site must talk over their LAN. Here they are behind NAT, the manager is elsewhere,
 * and the swarm is large enough for a sparse mesh, in which north1 has no link to north3.
 */
import { until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SITES_NEEDS, Sites } from '../harness/sites.ts'
import { IMAGE } from '../harness/swarm.ts'

const FILE_BYTES = 500_000
const DOWNLOADS = 40
const TIMEOUT_MS = 120_000
const SERVER = `mkdir /tmp/w; yes $SITE | head -c ${FILE_BYTES} >/tmp/w/index.html
  exec httpd -f -p 80 -h /tmp/w`

for (const balancer of ['nftables', 'userspace']) {
  testRequiring(...SITES_NEEDS)(`${balancer} keeps a site's traffic off its uplink`, async (t) => {
    const env = { SKEIN_BALANCER: balancer }
    await using swarm = await Sites.formed({ sites: { north: 4, south: 4 }, nat: true, env })
    await swarm.ok('swarm', 'update', '--dispatcher-heartbeat', '10s')
    for (const node of ['north3', 'south3'])
      await swarm.ok('node', 'update', '--label-add', 'db=yes', node)
    await swarm.ok(
      ...'service create -d --name db --mode global --constraint node.labels.db==yes'.split(' '),
      ...'--label skein.locality=site -p 8080:80 --no-healthcheck --stop-signal KILL'.split(' '),
      ...['--env', 'SITE={{index .Node.Labels "skein.site"}}', '--entrypoint', 'sh'],
      ...[IMAGE, '-c', SERVER],
    )
    await swarm.untilRunning(swarm.manager, 2, TIMEOUT_MS)
    const url = `http://${at(swarm.site('north').daemons, 0).host}:8080/`
    const download = async (): Promise<string> => (await swarm.get('north', url)).slice(0, 5)
    const uplinkBytes = (): number => {
      const { receivedBytes, sentBytes } = swarm.traffic('north')
      return receivedBytes + sentBytes
    }
    t.is(await until('the first response', download, TIMEOUT_MS), 'north')
    const before = uplinkBytes()
    for (let count = 0; count < DOWNLOADS; count += 1) t.is(await download(), 'north')
    const bytes = uplinkBytes() - before
    t.log(`${bytes} bytes on the uplink while ${DOWNLOADS * FILE_BYTES} were downloaded`)
    t.true(bytes < (DOWNLOADS * FILE_BYTES) / 10)

    swarm.setUplink('north', 'down')
    const answers = new Set<string>()
    const isMarkedDown = async (): Promise<boolean> => {
      answers.add(await download().catch(String))
      const nodes = await swarm.nodes(swarm.manager)
      return nodes.filter(({ Status }) => Status.State === 'down').length >= 4
    }
    await until('the manager to mark the site as down', isMarkedDown, TIMEOUT_MS)
    t.deepEqual([...answers], ['north'], 'no request fails without the uplink')
  })
}
