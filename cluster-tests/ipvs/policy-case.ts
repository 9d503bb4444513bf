/** Checks network rules together with IPVS, whose packets pass `output` instead of `forward`. */
import assert from 'node:assert/strict'
import { at } from '../../src/base/assert.ts'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { IpvsBalancer } from '../../src/network/ipvs/ipvs-balancer.ts'
import { NetlinkSocket } from '../../src/network/netlink/socket.ts'
import { Overlay } from '../../src/network/plane/testing/overlay.ts'
import { PolicyReconciler } from '../../src/network/policy/policy-reconciler.ts'
import { desiredServers } from '../../src/network/testing/full-derivation.ts'
import { POLICY_ID } from '../../src/store/tables/policy.ts'
import { FIXTURE_TIME } from '../../src/store/testing/fixtures.ts'
import { freshNamespace, shInNamespace, type Case, type CaseContext } from './case.ts'
import { openMarks } from './marks.ts'

const VIP = '10.96.0.2'
const PORT = {
  protocol: 'tcp',
  targetPort: 80,
  publishedPort: 8080,
  publishMode: 'ingress',
} as const
const RULES = [
  {
    name: 'db',
    mode: 'enforce',
    target: { services: ['db'] },
    from: { services: ['api'] },
    to: [],
  },
] as const

export const POLICY_CASE: Case = {
  title: 'network rules apply to virtual addresses, and leave published ports open',
  run: checkRules,
}

async function checkRules({ native }: CaseContext): Promise<void> {
  const netns = freshNamespace()
  const addNetns = (): Promise<string> => Promise.resolve(freshNamespace())
  const run = (command: string, target = netns): string => shInNamespace(target, command)
  await using overlay = await Overlay.create({ native, netns, addNetns, run }, 2)
  await using cleanup = new AsyncDisposableStack()
  const [near, far] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
  const { store } = overlay
  overlay.network('front', '10.96.0.0/24')
  overlay.service('db', { front: VIP }, [PORT])
  const policy = { id: POLICY_ID, spec: { admission: {}, network: RULES } }
  overlay.write({ type: 'create', table: 'policies', object: policy })
  await overlay.apply()
  const status = { state: 'running', timestamp: FIXTURE_TIME, message: '' } as const
  const start = (name: string, node = far) =>
    overlay.task(name, node, ['front'], { serviceId: name, serviceName: name, status })
  const [db, api, web] = [await start('db', near), await start('api'), await start('web')]
  await overlay.serve(db.netns, 'db')
  await overlay.apply()

  const shared = { store, clock: systemClock, log: silentLogger }
  const enforce = async ({ id: nodeId, netns: path, plane }: typeof near): Promise<void> => {
    const socket = cleanup.use(
      await NetlinkSocket.open(native, { protocol: 'netfilter', netns: path }),
    )
    const ownTasks = {
      tasks: () => store.find('tasks', 'nodeId', nodeId),
      onChange: () => () => undefined,
    }
    const kernel = { target: { socket, netns: path }, layout: () => plane.effective }
    const reconciler = new PolicyReconciler({ ...shared, ...kernel, ownTasks }, { nodeId })
    reconciler.start()
    await reconciler.stop()
    assert.equal(reconciler.problem, undefined)
  }
  for (const { id: nodeId, netns: path } of overlay.nodes) {
    const marks = await openMarks(native, path)
    const balancer = await IpvsBalancer.open({ ...shared, native, marks }, { netns: path })
    cleanup.defer(() => balancer.close())
    const inputs = { store, routed: true, hasVirtualAddresses: true }
    const servers = desiredServers(inputs, { nodeId, listenAddress: '0.0.0.0' })
    assert.deepEqual(await balancer.apply(servers), [])
  }

  assert.equal(overlay.request(web.netns, VIP), `db ${web.address}`)
  await enforce(near)
  assert.equal(overlay.request(web.netns, VIP), 'lost')
  await enforce(far)
  assert.equal(overlay.request(web.netns, VIP), 'refused')
  assert.equal(overlay.request(api.netns, VIP), `db ${api.address}`)
  for (const client of [web.netns, overlay.client]) {
    for (const { address } of overlay.nodes) {
      assert.match(overlay.request(client, address, PORT.publishedPort), /^db /, address)
    }
  }
}
