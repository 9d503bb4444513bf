/*
 * Breaks the link during and after each kind of mesh traffic, and checks that both ends fail and
 * release their resources. An unhandled error or rejection fails the whole file. Container requests
 * are tested in `containers/container-relay.integration.test.ts`, and joins in `mesh/join/join.integration.test.ts`.
 */
import { once } from 'node:events'
import { buffer } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import * as z from 'zod'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { unlimitedClock, until } from '../../base/testing/until.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import { RaftTransport } from '../../mesh/raft/raft-transport.ts'
import { FaultyLinks } from '../../mesh/testing/faulty-links.ts'
import { waitUntilConnected, rejectionOf } from '../../mesh/testing/swarm.ts'
import { PacketQueue } from '../../network/carrier/packet-queue.ts'
import {
  TestBackend,
  TestClient,
  datagramClient,
  freePort,
  udpBackend,
  virtualServer,
} from '../../network/testing/conformance-peers.ts'
import { DIAL_METHOD, DialServer, StreamDialer } from '../../network/remote-dial.ts'
import { ServiceFixture, port, running, userspace } from '../../network/testing/service-fixture.ts'
import { readTransfer, sampleTransfer } from '../../raft/testing/sample-transfer.ts'
import { ImageRates } from '../../image/peers/image-rates.ts'
import { LOGS_METHOD } from '../../logs/log-protocol.ts'
import { LogServer } from '../../logs/log-server.ts'
import { MeshImagePeers } from '../images/mesh-image-peers.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'
import { DOWNLOAD_FIELDS } from '../../image/peers/peer-protocol.ts'
import { meshStream } from '../../base/mesh-method.ts'

const DOWNLOAD = meshStream({
  name: 'blob',
  callers: 'members',
  header: () => z.looseObject(DOWNLOAD_FIELDS),
})

const { signal } = new AbortController()
const BLOCK = new Uint8Array(64 * 1024)

interface Ends {
  readonly localMesh: MeshHost
  readonly remoteMesh: MeshHost
  /** Node ID of `remoteMesh`. */
  readonly to: string
}

/** Starts some traffic and returns the check to run after the link is lost. */
type Traffic = (t: ExecutionContext, ends: Ends) => Promise<() => Promise<void>>

/** Proposals, drain requests, key exchanges and notices all use this kind of request. */
const requests: Traffic = async (t, { localMesh, remoteMesh, to }) => {
  const [started, response] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  remoteMesh.handle(unchecked('echo'), (body) => Promise.resolve(body))
  remoteMesh.handle(unchecked('slow'), () => {
    started.resolve()
    return response.promise
  })
  t.is(await localMesh.request(to, unchecked('echo'), 1), 1)
  const pending = rejectionOf(
    localMesh.request(to, unchecked('slow'), null, { timeoutMs: 300_000 }),
  )
  await started.promise
  return async () => {
    t.is((await pending).code, 'UNAVAILABLE')
    response.reject(new Error('fails after the caller is gone'))
  }
}

const imageDownloads: Traffic = async (t, { localMesh, remoteMesh, to }) => {
  const [client, server] = [localMesh, remoteMesh].map((mesh) => {
    const peers = new MeshImagePeers(new ImageRates(systemClock, []))
    peers.attach(mesh)
    return peers
  }) as [MeshImagePeers, MeshImagePeers]
  let sending = 0
  server.handleDownload(DOWNLOAD, async function* ({ blocks }) {
    sending += 1
    try {
      for (let remaining = Number(blocks); remaining > 0; remaining -= 1)
        yield await Promise.resolve(BLOCK)
    } finally {
      sending -= 1
    }
  })
  t.is(
    (await buffer(client.download(to, DOWNLOAD, { blocks: 1 }, { signal }))).length,
    BLOCK.length,
  )
  const endless = client.download(to, DOWNLOAD, { blocks: Infinity }, { signal })
  await endless[Symbol.asyncIterator]().next()
  return async () => {
    t.is((await rejectionOf(buffer(endless))).code, 'UNAVAILABLE')
    await until('the sender has closed its source', () => sending === 0)
  }
}

const snapshots: Traffic = async (t, { localMesh, remoteMesh, to }) => {
  const [started, lost] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const received = Promise.withResolvers<unknown>()
  const [sender] = [localMesh, remoteMesh].map((mesh) => {
    const transport = new RaftTransport({ mesh, log: silentLogger })
    transport.start({
      onMessage() {},
      onUnreachable() {},
      async onSnapshot(_from, transfer) {
        const content = readTransfer(transfer)
        await content[Symbol.asyncIterator]().next()
        started.resolve()
        await lost.promise
        received.resolve(buffer(content))
        await received.promise
      },
    })
    return transport
  }) as [RaftTransport, RaftTransport]
  const transfer = sampleTransfer(Array.from({ length: 20 }, () => BLOCK))
  const sent = rejectionOf(sender.sendSnapshot(to, transfer, { signal }))
  await started.promise
  return async () => {
    t.is((await sent).code, 'UNAVAILABLE')
    lost.resolve()
    t.is((await rejectionOf(received.promise)).code, 'UNAVAILABLE')
  }
}

const serviceLogs: Traffic = async (t, { localMesh, remoteMesh, to }) => {
  remoteMesh.setManagerCheck((nodeId) => nodeId === localMesh.self.nodeId)
  let reading = 0
  const server = new LogServer({
    agent: {
      async *readLogs(_taskId, query) {
        reading += 1
        yield [{ stream: 'stdout', time: '2026-01-01T00:00:00Z', line: 'up' }]
        await once(query?.signal ?? signal, 'abort')
        reading -= 1
      },
    },
  })
  remoteMesh.handleStream(LOGS_METHOD, (header, stream) => server.serve(header, stream))
  const request = { taskId: 'a'.repeat(25), stdout: true, stderr: true, follow: true }
  const followed = rejectionOf(
    buffer((await localMesh.openStream(to, LOGS_METHOD, request)).source),
  )
  await until(() => reading === 1)
  return async () => {
    t.is((await followed).code, 'UNAVAILABLE')
    await until('the log is closed', () => reading === 0)
  }
}

const balancedFlows: Traffic = async (t, { localMesh, remoteMesh, to }) => {
  const fixture = new ServiceFixture()
  const [tcp, udp] = [await TestBackend.start('tcp'), await udpBackend('udp')]
  fixture.process(tcp, 8080, to)
  const status = running([{ targetPort: 80, hostPort: udp.backend.port }])
  fixture.task('udp', { nodeId: to, ports: [port(8053, { protocol: 'udp' })], status })
  const server = new DialServer({ store: fixture.store, clock: unlimitedClock }, { nodeId: to })
  let serving = 0
  remoteMesh.handleStream(DIAL_METHOD, async (header, stream) => {
    serving += 1
    await server.serve(header, stream).finally(() => (serving -= 1))
  })
  const balancer = userspace(
    new StreamDialer((id, request, options) =>
      localMesh.openStream(id, DIAL_METHOD, request, options),
    ),
  )
  const [tcpPort, udpPort] = [await freePort(), await freePort()]
  const remote = { nodeId: to, local: false }
  await balancer.apply([
    virtualServer(tcpPort, [{ ...tcp.backend(), ...remote }]),
    virtualServer(udpPort, [{ ...udp.backend, ...remote }], 'udp'),
  ])
  const [finished, open] = [await TestClient.open(tcpPort), await TestClient.open(tcpPort)]
  const datagrams = await datagramClient(udpPort)
  t.teardown(async () => {
    await balancer.close()
    for (const resource of [server, udp, datagrams]) resource.close()
    tcp.stop()
  })
  const responses = [await finished.request(), await open.request(), await datagrams.request('1')]
  t.deepEqual(responses, ['tcp', 'tcp', 'udp 1'])
  finished.socket.end()
  await until(() => serving === 2)
  return async () => {
    await until('the client is reset', () => open.socket.destroyed && balancer.connections === 0)
    await until('the task is released', () => serving === 0 && tcp.sockets.size === 0)
  }
}

const packets: Traffic = async (t, { localMesh, remoteMesh, to }) => {
  const [started, received] = [Promise.withResolvers<void>(), Promise.withResolvers<unknown>()]
  let opened = 0
  remoteMesh.handleStream(unchecked('packets'), async (_header, { source }) => {
    received.resolve(buffer(source))
    await received.promise
  })
  const broken = rejectionOf(received.promise)
  const queue = new PacketQueue(systemClock, async (closing) => {
    opened += 1
    const stream = await localMesh.openStream(to, unchecked('packets'), {}, { signal: closing })
    started.resolve()
    return stream
  })
  t.teardown(() => queue.close())
  queue.send(BLOCK)
  await started.promise
  return async () => {
    t.is((await broken).code, 'UNAVAILABLE')
    await until('the lane tries a new stream', () => {
      queue.send(BLOCK)
      return opened > 1
    })
  }
}

const TRAFFIC = [requests, imageDownloads, snapshots, serviceLogs, balancedFlows, packets]

const FAULTS: Readonly<Record<string, (net: FaultyLinks) => void | Promise<void>>> = {
  'the link is reset': (net) => net.set([0, 1], 'down'),
  'the link drops all packets': (net) => net.set([0, 1], 'blackhole'),
  'the calling node stops': (net) => net.mesh(0).close(),
  'the serving node stops': (net) => net.mesh(1).close(),
}

async function checkLinkLoss(
  t: ExecutionContext,
  net: FaultyLinks,
  inject: () => unknown,
): Promise<void> {
  net.join()
  await waitUntilConnected(net.meshes)
  const ends = { localMesh: net.mesh(0), remoteMesh: net.mesh(1), to: net.id(1) }
  const checks = await Promise.all(TRAFFIC.map((start) => start(t, ends)))
  await inject()
  await Promise.all(checks.map((check) => check()))
}

for (const [name, inject] of Object.entries(FAULTS)) {
  test.serial(`all traffic fails and is released on both nodes when ${name}`, async (t) => {
    await using net = await FaultyLinks.create(2)
    await checkLinkLoss(t, net, () => inject(net))
  })
}

test.serial(
  'all traffic in a tunnel fails and is released when its relay is disconnected',
  async (t) => {
    await using net = await FaultyLinks.create(3, [[0, 1]])
    await checkLinkLoss(t, net, () => net.setNode(2, 'down'))
  },
)
