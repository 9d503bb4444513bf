/** `skein port-forward` to a task on a worker. */
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { ApiClient } from '../../src/client/connection.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { PortForward } from '../harness/port-forward.ts'
import { IMAGE } from '../harness/swarm.ts'

/** A web server on the container's loopback, and a server that answers only after a half-close. */
const SERVERS =
  'mkdir /w; hostname >/w/index.html; nc -ll -p 81 -e sha256sum & nc -ll -p 82 -e cat & ' +
  'exec httpd -f -p 127.0.0.1:80 -h /w'

testRequiring(
  'root',
  'mounts',
  'namespaces',
  'nftables',
  'busybox',
)('port-forward reaches unpublished ports on another node, and follows the service', async (t) => {
  using hosts = new TestHosts('skpf', '172.31.152', 2)
  await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  const cli = (line: string, ...rest: string[]) => skeinOk(manager, ...line.split(' '), ...rest)
  const flags = '--name db --hostname one --stop-grace-period 0s --constraint node.role==worker'
  await cli(`service create -d ${flags} ${IMAGE} sh -c`, SERVERS)
  await swarm.untilRunning(manager, 1)
  const env = { SKEIN_HOST: manager.socket }
  using forward = await PortForward.start('db 0:80 :81 0:82/tcp 0:83', env)

  t.regex(await forward.page(), /\none\n$/)
  const data = randomBytes(3_000_000)
  const digest = createHash('sha256').update(data).digest('hex')
  t.is(String(await forward.exchange(data, 1)), `${digest}  -\n`)
  await forward.expectFailure(/nothing accepts TCP connections on port 83 of db\.1/, 3)

  const taken = await skein(manager, 'port-forward', 'db.1', `${forward.ports[0]}:80`)
  t.regex(taken.stderr, /the port is in use.* db\.1 0:80\n$/)
  t.regex((await skein(worker, 'port-forward', 'db', '0:80')).stderr, /not a swarm manager/)
  const asReader = new ApiClient(`unix://${manager.socket}`, 'test').call(
    'POST',
    '/skein/port-forward/db/connect',
    { query: { port: '80' }, headers: { 'Skein-Access': 'read' } },
  )
  t.like(await t.throwsAsync(asReader), { status: 403 })
  await forward.page()
  const audit = await until('the audit events', async () => {
    const text = await cli('audit --filter command=port-forward')
    return text.includes('port-forward 83') && text
  })
  t.is(audit.match(/port-forward 80 +task db\.1 used/g)?.length, 1)

  const moves = '--constraint-rm node.role==worker --constraint-add node.role==manager'
  await cli(`service update -d --hostname two ${moves} db`)
  await until('the new task', async () => (await forward.page()).endsWith('two\n'))
  const open = forward.connect(2)
  open.write('ping')
  t.is(String(await once(open, 'data')), 'ping')
  const wasReset = once(open, 'error')
  t.is(await forward.stop(), 0)
  await wasReset
})
