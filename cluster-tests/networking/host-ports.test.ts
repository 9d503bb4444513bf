/**
 * Edge cases of published ports: ports that another program is using, and many concurrent clients.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import test from 'ava'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { nodeIdOf } from '../harness/web.ts'

const PORT = 8_071

test.serial(
  'a task fails with a clear error while its port is in use, and starts once the port is free',
  async (t) => {
    await using swarm = new TestSwarm(1, 119)
    const node = swarm.node(0)
    await swarm.start()
    await skeinOk(node, 'swarm', 'init')
    await swarm.loadImage()
    const [host = ''] = node.options.listenAddress.split(':')
    const holders = {
      tcp: createServer().listen(PORT, host),
      udp: createSocket('udp4').bind(PORT, host),
    }
    await Promise.all(Object.values(holders).map((holder) => once(holder.unref(), 'listening')))
    const ports = Object.keys(holders).map((protocol) => {
      return `--publish=mode=host,published=${PORT},target=80,protocol=${protocol}`
    })
    const fastRestartFlags = [
      '--restart-delay=200ms',
      '--health-cmd=true',
      '--health-interval=100ms',
    ]
    await skeinOk(
      node,
      'service',
      'create',
      '--detach',
      '--name=web',
      ...fastRestartFlags,
      ...ports,
      IMAGE,
    )
    for (const [protocol, holder] of Object.entries(holders)) {
      const reason = `starting container failed: port ${PORT}/${protocol} on ${host}: already in use`
      await until(reason, async () => {
        return (await skeinOk(node, 'service', 'ps', '--no-trunc', 'web')).includes(reason)
      })
      t.deepEqual(await swarm.running(node), [])
      holder.close()
    }
    const [first] = await swarm.untilRunning(node, 1)

    await skeinOk(node, 'service', 'update', '--detach', '--force', 'web')
    await until('the replacement task to take over the port', async () => {
      return (await swarm.running(node)).some(({ ID }) => ID !== first?.ID)
    })
    t.true((await fetch(`http://${host}:${PORT}/`)).ok)
  },
)

test.serial("an error names the listener of Skein that is in a task's way", async (t) => {
  const address = `127.119.0.1:${PORT}`
  await using swarm = new TestSwarm(1, 119, [{ env: { SKEIN_METRICS_ADDR: address } }])
  const node = swarm.node(0)
  await swarm.start()
  await skeinOk(node, 'swarm', 'init')
  await swarm.loadImage()
  const listener = "Skein's metrics port (move it with the daemon's SKEIN_METRICS_ADDR)"
  const server = ['--network=host', IMAGE, 'busybox', 'httpd', '-f', '-p', address]
  for (const flags of [server, [`--publish=${address}:80`, IMAGE]]) {
    const { stderr } = await skein(node, 'run', '--rm', ...flags)
    t.true(stderr.includes(listener), stderr)
  }
  const hostMode = [`--publish=mode=host,published=${PORT},target=80`, IMAGE]
  for (const [name, flags] of Object.entries({ server, hostMode })) {
    await skeinOk(node, 'service', 'create', '--detach', '--name', name, ...flags)
    await until(`the error of ${name}`, async () => {
      return (await skeinOk(node, 'service', 'ps', '--no-trunc', name)).includes(listener)
    })
  }
})

/** Sends a byte and returns the echo, or '' if the connection closes. */
function echo(socket: Socket): Promise<string> {
  return new Promise((resolve, reject) => {
    socket.once('data', (bytes) => resolve(String(bytes))).once('close', () => resolve(''))
    socket.once('error', reject).write('x', (error) => error && reject(error))
  })
}

test.serial('600 connections stay open through a node that runs no replica (long)', async (t) => {
  await using swarm = new TestSwarm(2, 119)
  const [manager, other] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const flags = [`--constraint=node.id==${await nodeIdOf(manager)}`, `--publish=${PORT}:80`]
  const server = ['sh', '-c', 'exec nc -ll -p "${PORT:-80}" -e cat']
  await skeinOk(manager, 'service', 'create', '--detach', ...flags, IMAGE, ...server)
  await swarm.untilRunning(manager, 1)
  using cleanup = new DisposableStack()
  const open = () => cleanup.adopt(connect(PORT, other.host), (socket) => socket.destroy())
  await until('the port to respond', async () => (await echo(open())) === 'x')
  const sockets: Socket[] = []
  while (sockets.length < 600) {
    const socket = open()
    t.is(await echo(socket), 'x', `connection ${sockets.push(socket)}`)
  }
  t.deepEqual(new Set(await Promise.all(sockets.map(echo))), new Set(['x']))
})
