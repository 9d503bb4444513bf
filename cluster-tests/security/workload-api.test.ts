/** Checks the Workload API with real tasks: `api` on a manager and `web` on a worker. */
import { X509Certificate, createPrivateKey } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, globSync, readFileSync, rmSync } from 'node:fs'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { connect, createServer } from 'node:tls'
import test from 'ava'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { findMissingContainerSupport } from '../../src/runtime/testing/executors.ts'
import { WorkloadClient, next } from '../../src/features/spiffe/workload/testing/workload-client.ts'
import type { FetchedSvid } from '../../src/features/spiffe/workload/testing/workload-client.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { scrape } from '../harness/metrics.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE, type TaskJson } from '../harness/swarm.ts'
import { fetchIdentity, workloadClient, workloadSocket } from '../harness/workload-api.ts'

const missing = firstMissing('namespaces', 'nftables') ?? (await findMissingContainerSupport())
const identityTest = testUnless(missing).serial

let hosts: TestHosts
let swarm: HostSwarm
let manager: Daemon
let worker: Daemon
let apiTask: TaskJson
let webTask: TaskJson

function serviceSpec(name: string, role: string, container: object = {}): object {
  return {
    Name: `shop_${name}`,
    Labels: { 'skein.identity': 'on', 'com.docker.stack.namespace': 'shop' },
    TaskTemplate: {
      ContainerSpec: {
        Image: IMAGE,
        Command: ['sleep', '600'],
        StopGracePeriod: 1e6,
        ...container,
      },
      Placement: { Constraints: [`node.role==${role}`] },
      RestartPolicy: { Delay: 1e6 },
    },
  }
}

async function deploy(name: string, role: string, container: object = {}): Promise<TaskJson> {
  await api(manager.socket, 'POST', '/services/create', serviceSpec(name, role, container))
  return until(`${name} to run`, async () => (await runningTasks(manager, `shop_${name}`))[0])
}

test.before(async () => {
  if (missing !== undefined) return
  hosts = new TestHosts('wapi', '10.242.0', 2)
  swarm = new HostSwarm(hosts, 2)
  manager = swarm.node(0)
  worker = swarm.node(1)
  await swarm.start()
  await swarm.form(1)
  await Promise.all([swarm.tolerateSlowStarts(), swarm.loadImage()])
  ;[apiTask, webTask] = await Promise.all([
    deploy('api', 'manager'),
    deploy('web', 'worker', { User: '1000', ReadOnly: true }),
  ])
})
test.after.always(async () => {
  if (missing !== undefined) return
  await swarm[Symbol.asyncDispose]()
  hosts[Symbol.dispose]()
})

/** Connects with mutual TLS, and returns the client's name as the server saw it. */
async function handshake(server: FetchedSvid, client: FetchedSvid, expected: string) {
  await using listener = createServer({ ...server.tls, requestCert: true }, (socket) => {
    socket.end(socket.getPeerCertificate().subjectaltname ?? '')
  })
  await once(listener.listen(0, '127.242.0.1'), 'listening')
  const socket = connect({
    ...client.tls,
    host: '127.242.0.1',
    port: (listener.address() as AddressInfo).port,
    checkServerIdentity: (_host, { subjectaltname: name }) =>
      name === `URI:${expected}` ? undefined : new Error(`the server is ${name}`),
  })
  return await text(socket)
}

function storedIdentities({ dataDirectory }: Daemon): string[] {
  return globSync(join(dataDirectory, 'swarm/identities/*'))
}

identityTest(
  'tasks on two nodes get identities for mutual TLS, and a wrong one is refused',
  async (t) => {
    const [server, client] = [await fetchIdentity(apiTask), await fetchIdentity(webTask)]
    t.regex(server.spiffeId, /^spiffe:\/\/[^/]+\/shop\/api$/)
    t.regex(await handshake(server, client, server.spiffeId), /^URI:spiffe:\/\/[^/]+\/shop\/web$/)
    await t.throwsAsync(handshake(client, client, server.spiffeId), { message: /server is .*web$/ })

    using web = workloadClient(webTask)
    using validator = workloadClient(apiTask)
    t.is(await validator.validate(await web.fetchToken(['api']), 'api'), client.spiffeId)
    await t.throwsAsync(web.fetchToken(['api'], server.spiffeId), { code: 7 })
  },
)

identityTest(
  'the socket is announced and read-only, and the key is stored encrypted',
  async (t) => {
    const pid = apiTask.Status.ContainerStatus?.PID
    const variables = readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0')
    t.true(variables.includes('SPIFFE_ENDPOINT_SOCKET=unix:///run/spiffe/workload.sock'))
    t.throws(() => rmSync(workloadSocket(pid)), { message: /EROFS|Read-only/ })

    const key = createPrivateKey((await fetchIdentity(apiTask)).tls.key)
    const secret = Buffer.from(key.export({ format: 'jwk' }).d ?? '', 'base64url')
    t.false(readFileSync(at(storedIdentities(manager), 0)).includes(secret))
    t.is((await scrape(worker)).value('skein_identity_valid', { path: '/shop/web' }), 1)

    const covering = serviceSpec('bad', 'worker', {
      Mounts: [{ Type: 'tmpfs', Target: '/run/spiffe/' }],
    })
    await t.throwsAsync(api(manager.socket, 'POST', '/services/create', covering), {
      message: /reserved for the Workload API/,
    })
  },
)

identityTest('an open stream delivers the new certificate after a rotation', async (t) => {
  using client = workloadClient(webTask)
  const updates = client.watchSvid()
  const before = await next(updates)
  await skeinOk(manager, 'identity', 'rotate', '--force')
  const { certificate, tls } = await next(updates, (svid) => svid.tls.cert !== before.tls.cert)
  t.not(certificate.issuer, before.certificate.issuer)
  t.true(tls.ca.some((root) => certificate.checkIssued(new X509Certificate(root))))
})

identityTest(
  'an adopted task gets its socket back, also from a lone worker after a power cut',
  async (t) => {
    await manager.kill('SIGKILL')
    await swarm.cutPower(worker)
    await worker.start()
    const client = await until('the restarted task', async () => {
      const [pid] = swarm.containerPids([worker])
      return existsSync(workloadSocket(pid)) && new WorkloadClient(workloadSocket(pid))
    })
    t.teardown(() => client[Symbol.dispose]())
    const updates = client.watchSvid()
    const stored = await next(updates)
    await t.throwsAsync(client.fetchToken(['api']), { code: 14, message: /needs a manager/ })

    await manager.start()
    const server = await until('the socket', () => fetchIdentity(apiTask).catch(() => undefined))
    t.is(await handshake(server, stored, server.spiffeId), `URI:${stored.spiffeId}`)
    await next(updates, ({ tls }) => tls.cert !== stored.tls.cert)
    t.is(await client.validate(await client.fetchToken(['web']), 'web'), stored.spiffeId)
  },
)

identityTest(
  'keys and sockets are deleted with the last task, and when the node leaves',
  async (t) => {
    t.is(storedIdentities(manager).length, 1)
    await api(manager.socket, 'DELETE', '/services/shop_api')
    await until('the key to be deleted', async () => storedIdentities(manager).length === 0)
    t.deepEqual(globSync(join(manager.dataDirectory, 'tasks/*/workload-api')), [])

    t.is(storedIdentities(worker).length, 1)
    t.like(await skein(worker, 'swarm', 'leave'), { code: 0 })
    t.deepEqual(storedIdentities(worker), [])
    t.notRegex(swarm.logs(), /cannot (?:serve|update|store|read).*(?:Workload|identit)/)
  },
)
